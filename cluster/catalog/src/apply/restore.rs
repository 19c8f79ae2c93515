//! Applies the steps of a restore.

use std::sync::Arc;

use uuid::Uuid;

use crate::{
    acl,
    outcome::{CommandOutcome, CommandRefusal, OperationResult},
    restore::RestoreStep,
    staged_restore::StagedRestore,
    state::CatalogState,
    watch::ChangeSet,
};

/// Applies the step in log entry `entry`.
pub(crate) fn apply(
    state: &mut CatalogState,
    entry: u64,
    step: RestoreStep,
    changes: &mut ChangeSet,
) -> CommandOutcome {
    match step {
        RestoreStep::Begin { restore } => {
            if !state.is_restored(restore) && state.staged_restore.as_ref().is_none_or(|staged| !staged.is(restore)) {
                state.staged_restore = Some(StagedRestore::new(restore));
            }
        }
        RestoreStep::Piece { restore, number, piece } => {
            let added = state.staged_restore_mut(restore)?.add_piece(number, &piece);
            state.unstage_on_error(added)?;
        }
        RestoreStep::Finish { restore, .. } if state.is_restored(restore) => {}
        RestoreStep::Finish { restore, pieces, checksum, index, keeps_members, wants_notes } => {
            let finished = state.staged_restore_mut(restore)?.finish(pieces, checksum);
            let restored = state.unstage_on_error(finished)?;
            let (acl, notes) = acl::after_restore(&state.acl, &state.rotations, &restored.acl, keeps_members);
            *state = CatalogState {
                index_offset: state.index_offset.after_restore(entry, index, restore),
                applied_index: state.applied_index,
                acl: Arc::new(acl),
                rotations: state.rotations.clone(),
                ..restored
            };
            changes.merge(ChangeSet::everything());
            if wants_notes {
                return Ok(notes.into_iter().map(OperationResult::Note).collect());
            }
        }
        RestoreStep::Abandon { restore } => _ = state.staged_restore.take_if(|staged| staged.is(restore)),
    }
    Ok(Vec::new())
}

impl CatalogState {
    fn is_restored(&self, restore: Uuid) -> bool {
        self.index_offset.last_restore_id == Some(restore)
    }

    fn staged_restore_mut(&mut self, restore: Uuid) -> Result<&mut StagedRestore, CommandRefusal> {
        let not_staged =
            || CommandRefusal::Invalid("another snapshot is being restored, or this restore was aborted".to_owned());
        self.staged_restore.as_mut().filter(|staged| staged.is(restore)).ok_or_else(not_staged)
    }

    /// Drops the staged catalog after an error, since it can never be complete.
    fn unstage_on_error<T>(&mut self, result: Result<T, CommandRefusal>) -> Result<T, CommandRefusal> {
        if result.is_err() {
            self.staged_restore = None;
        }
        result
    }
}
