//! Auto-join by a program that prints the addresses of agents.

use futures_util::{FutureExt, TryFutureExt as _, future::BoxFuture};
use usher_net::{AddressProvider, ProviderError};

use super::{local::output_of, lookup_error::LookupError};

/// The program to run.
pub(super) struct ExecProvider {
    command: String,
    name: String,
}

impl ExecProvider {
    pub(super) fn new(command: &str) -> Self {
        let name = format!("exec={}", usher_syntax::program_name(command));
        Self { command: command.to_owned(), name }
    }

    async fn run(&self) -> Result<Vec<String>, LookupError> {
        let text = output_of(usher_platform::process::shell(&self.command)).await?;
        Ok(text.split([' ', '\t', '\r', '\n', ',']).filter(|word| !word.is_empty()).map(str::to_owned).collect())
    }
}

impl AddressProvider for ExecProvider {
    fn name(&self) -> &str {
        &self.name
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, ProviderError>> {
        self.run().err_into().boxed()
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_output_is_split_into_addresses() {
        assert_eq!(
            ExecProvider::new("echo 10.0.0.1; echo '10.0.0.2:1,a '").run().await.unwrap(),
            ["10.0.0.1", "10.0.0.2:1", "a"]
        );
        assert_eq!(ExecProvider::new("true").run().await.unwrap(), [""; 0]);
        assert_eq!(
            ExecProvider::new("echo no rights >&2; exit 3").run().await.unwrap_err().to_string(),
            "exit status: 3: no rights"
        );
    }
}
