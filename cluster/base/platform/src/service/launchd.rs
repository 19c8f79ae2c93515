//! The service manager of macOS.

use std::{io, process::Stdio};

use tokio::process::Command;

use super::states::{OwnState, ServiceStatus};

/// launchd only watches the process.
pub fn notify(_: OwnState) -> io::Result<()> {
    Ok(())
}

/// The state of a daemon by its label, or of any service by its domain and label (`gui/501/LABEL`). Dropping the future
/// cancels the query.
pub async fn status_of(name: &str) -> io::Result<ServiceStatus> {
    let target = if name.contains('/') && !name.starts_with('-') { name.to_owned() } else { format!("system/{name}") };
    let mut command = Command::new("launchctl");
    let output = command.args(["print", &target]).stdin(Stdio::null()).kill_on_drop(true).output().await?;
    Ok(parse_status(&String::from_utf8_lossy(&output.stdout), &String::from_utf8_lossy(&output.stderr)))
}

/// Takes only the state: the rest has the service's environment, which may be secret.
fn parse_status(printed: &str, errors: &str) -> ServiceStatus {
    let state = printed.lines().find_map(|line| line.trim().strip_prefix("state = "));
    ServiceStatus { is_running: Some(state == Some("running")), text: state.unwrap_or(errors.trim()).to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_state_is_that_of_the_service() {
        let status =
            |state: &str| parse_status(&format!("system/a = {{\n\tstate = {state}\n\t\tstate = running\n}}"), "");
        assert_eq!(status("running").is_running, Some(true));
        assert_eq!(status("not running"), ServiceStatus { is_running: Some(false), text: "not running".to_owned() });
        assert_eq!(parse_status("", "Could not find service\n").text, "Could not find service");
    }
}
