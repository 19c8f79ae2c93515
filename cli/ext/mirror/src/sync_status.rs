//! Status of the mirrored parts: how far each is behind, and its errors.

use std::{cell::RefCell, fmt::Write as _, time::Duration};

use tokio::{sync::Notify, time::Instant};

/// A part that is behind for longer causes a warning, or an outage if there is an error.
const LATE: Duration = Duration::from_secs(10);

/// Status of all parts.
#[derive(Debug, Default)]
pub struct SyncStatus {
    parts: RefCell<Vec<PartStatus>>,
    changed: Notify,
}

#[derive(Clone, Debug)]
struct PartStatus {
    name: String,
    /// Time since when it is behind. `None` if it is in sync.
    behind: Option<Instant>,
    problem: Option<String>,
    /// Operations that the other side refuses.
    refused: Option<String>,
    mirrored: usize,
    shared: usize,
}

/// Reports the status of one part.
pub(super) struct PartReporter<'a> {
    status: &'a SyncStatus,
    number: usize,
}

impl SyncStatus {
    pub(super) fn add_part(&self, name: &str, from: &str, to: &str) -> PartReporter<'_> {
        let mut parts = self.parts.borrow_mut();
        let name = format!("{name} of {from} in {to}");
        let behind = Some(Instant::now());
        parts.push(PartStatus { name, behind, problem: None, refused: None, mirrored: 0, shared: 0 });
        PartReporter { status: self, number: parts.len() - 1 }
    }

    /// Waits for the next change.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Whether everything is written.
    pub fn is_in_sync(&self) -> bool {
        let parts = self.parts.borrow();
        !parts.is_empty() && parts.iter().all(|part| part.behind.is_none())
    }

    /// Status for a check, and a text with a line for each part.
    pub fn render(&self) -> (&'static str, String) {
        let mut worst = 0;
        let mut text = String::new();
        for PartStatus { name, behind, problem, refused, mirrored, shared } in &*self.parts.borrow() {
            let late = behind.map(|since| since.elapsed());
            let is_late = late.is_some_and(|late| late > LATE);
            worst = worst.max(match problem {
                Some(_) if is_late => 2,
                _ => usize::from(is_late || refused.is_some()),
            });
            let progress = late.map_or("in sync".to_owned(), |late| format!("{:.1} s behind", late.as_secs_f64()));
            // Writing to a String cannot fail.
            let _ = write!(text, "{name}: {progress}, {mirrored} mirrored");
            if *shared > 0 {
                let _ = write!(text, ", {shared} on both sides");
            }
            for detail in [problem, refused].into_iter().flatten() {
                let _ = write!(text, "; {detail}");
            }
            text.push('\n');
        }
        let status = match worst {
            0 => "passing",
            1 => "warning",
            _ => "critical",
        };
        (status, text)
    }
}

impl PartReporter<'_> {
    pub(super) fn set_in_sync(&self, mirrored: usize, shared: usize, refused: Option<String>) {
        self.update(|state| {
            (state.behind, state.problem, state.refused) = (None, None, refused);
            (state.mirrored, state.shared) = (mirrored, shared);
        });
    }

    pub(super) fn set_behind(&self) {
        self.update(|state| _ = state.behind.get_or_insert_with(Instant::now));
    }

    pub(super) fn set_failed(&self, reason: &str) {
        self.update(|state| {
            state.behind.get_or_insert_with(Instant::now);
            state.problem = Some(reason.to_owned());
        });
    }

    fn update(&self, change: impl FnOnce(&mut PartStatus)) {
        if let Some(state) = self.status.parts.borrow_mut().get_mut(self.number) {
            change(state);
        }
        self.status.changed.notify_one();
    }
}
