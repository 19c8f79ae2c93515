//! `usher dns secondaries`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::SecondaryStatus;

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{Output, columns::columns},
};

/// List the secondary name servers
///
/// Shows the name servers that the agent notifies of changes (dns_config.notify), with the serial number of their copy
/// of each zone, the last NOTIFY that they accepted, and the last error.
///
/// Examples:
///     usher dns secondaries
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let response = client.get(client.agent_request("/v1/agent/dns/secondaries")).await;
    let response = response.context("Error listing secondary name servers")?;
    if let Some(secondaries) = args.format.print_or_parse::<Vec<SecondaryStatus>>(out, response)? {
        out.line(render(&secondaries))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn render(secondaries: &[SecondaryStatus]) -> String {
    if secondaries.is_empty() {
        return "This agent notifies no secondary name servers: dns_config.notify and dns_config.transfers name them and \
                the zones."
            .to_owned();
    }
    let serial = |serial: Option<u32>| serial.map_or_else(|| "unknown".to_owned(), |serial| serial.to_string());
    let head = ["Server", "Zone", "Its serial", "Newest serial", "Last NOTIFY", "Last error"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(secondaries.iter().map(|it| {
        let error = if it.error.is_empty() { String::new() } else { format!("{} {}", it.failed, it.error) };
        [it.server.clone(), it.zone.clone(), serial(it.serial), serial(it.newest_serial), it.notified.clone(), error]
    }));
    columns(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secondaries_are_formatted() {
        let secondary = |server: &str, serial, notified: &str, error: &str| SecondaryStatus {
            server: server.into(),
            zone: "consul.".into(),
            serial,
            newest_serial: Some(17),
            notified: notified.into(),
            failed: "2026-01-01T00:00:00Z".into(),
            error: error.into(),
        };
        let secondaries = [
            secondary("10.0.0.53:53", Some(17), "2026-01-01T00:00:01Z", ""),
            secondary("10.0.1.53:53", None, "", "NOTIFY: it does not answer"),
        ];
        let wanted = "\
Server        Zone     Its serial  Newest serial  Last NOTIFY           Last error
10.0.0.53:53  consul.  17          17             2026-01-01T00:00:01Z
10.0.1.53:53  consul.  unknown     17                                   2026-01-01T00:00:00Z NOTIFY: it does not answer";
        assert_eq!(render(&secondaries).lines().map(str::trim_end).collect::<Vec<_>>().join("\n"), wanted);
        assert!(render(&[]).contains("dns_config.notify"));
    }
}
