//! Writes that rest on something read in the catalog: nothing that others write meanwhile is lost.

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, timeout_at};
use usher_catalog::{
    CatalogState,
    command::{Command, CommandOutcome, CommandRefusal},
    proposal::ClusterError,
};

use super::Datacenter;

impl Datacenter {
    /// Commits the command that `derive` makes from the catalog by [`CatalogState::conditional`], with the caller's
    /// permissions, and returns its outcome. If something that it rests on has changed before it is applied, it is derived
    /// again from the newer catalog, for up to `rpc_hold`. Servers only: the catalog has to be complete.
    ///
    /// `derive` may also return an error, or `None` if there is nothing to write. Either counts only if the catalog was
    /// current, because no leader checks it.
    pub fn write_derived<'a, E: From<ClusterError> + Send + 'a>(
        &'a self,
        mut derive: impl FnMut(&CatalogState) -> Result<Option<Command>, E> + Send + 'a,
    ) -> BoxFuture<'a, Result<CommandOutcome, E>> {
        async move {
            let deadline = Instant::now() + self.options().rpc_hold;
            let mut is_current = false;
            loop {
                let derived = derive(&self.catalog().state());
                let command = match derived {
                    Ok(Some(command)) => command,
                    Ok(None) if is_current => return Ok(Ok(Vec::new())),
                    Err(error) if is_current => return Err(error),
                    Ok(None) | Err(_) => {
                        self.linearize().await?;
                        is_current = true;
                        continue;
                    }
                };
                #[cfg(feature = "simulation")]
                let command = crate::reintroduced_bugs::without_conditions(command);
                let applied = self.write(command).await?;
                match applied.outcome {
                    Err(refusal) if refusal.is_stale() => {}
                    outcome => return Ok(outcome.map_err(first_reason)),
                }
                let newer = self.catalog().wait_for_index(applied.index);
                if timeout_at(deadline, newer).await.is_err() || Instant::now() >= deadline {
                    return Ok(Err(CommandRefusal::Conflict("others keep changing the same data".to_owned())));
                }
                is_current = true;
            }
        }
        .boxed()
    }
}

/// The refusal of the operation that failed: callers do not know of the transaction around it.
fn first_reason(refusal: CommandRefusal) -> CommandRefusal {
    match refusal {
        CommandRefusal::Transaction(failed) => {
            let reason = failed.into_iter().next().map(|operation| operation.reason);
            CommandRefusal::Invalid(reason.unwrap_or_default())
        }
        refusal => refusal,
    }
}
