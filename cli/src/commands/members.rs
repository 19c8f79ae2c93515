//! `usher members`: lists the agents of a gossip pool as this agent sees them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    process::ExitCode,
};

use regex::Regex;
use serde_json::Value;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_gossip::membership::usher_version;
use usher_model::{MemberRole, TagKey, api::AgentMember};

use super::{
    CommandError, access_hint,
    error::ErrorContext,
    format::{FormatFlags, TableColumns},
    version::VERSION,
};
use crate::output::{
    Output,
    fitted_table::fit_table_without,
    style::{StyledText, TextStyle, paint_state},
};

/// Index of the column `Status`.
const STATUS: usize = 2;
/// Index of the column `Partition`, which Consul has since 1.11. Partitions are part of its enterprise edition.
const PARTITION: usize = 7;
/// Exit code if there is no member to show.
const NO_MATCH: u8 = 2;

/// List the agents of the cluster
///
/// Build is the version of Consul's API. If an agent has another version of Usher
/// than this command, the column Usher has that of each agent. If the servers
/// belong to several clusters, the column Cluster has that of each agent. The exit
/// code is 2 if there is no agent to show.
///
/// Examples:
///     usher members
///     usher members -status='alive|failed' -detailed
///     usher members -filter='Tags.role == consul'
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Show all tags of each member.
    #[arg(long)]
    detailed: bool,
    /// Show only members whose status matches this regular expression.
    #[arg(long, value_name = "pattern", default_value = ".*")]
    status: String,
    /// Show the servers of all datacenters (servers only).
    #[arg(long)]
    wan: bool,
    /// Show only members of this network segment (Consul Enterprise).
    #[arg(long, value_name = "name", default_value = "_all")]
    segment: String,
    /// Show only members that match this filter expression.
    #[arg(long, value_name = "expression", default_value = "", hide_default_value = true)]
    filter: String,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let status = Regex::new(&args.status).map_err(|error| {
        // The last line has the reason, the lines before it show the position.
        let text = error.to_string();
        let problem = text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
        CommandError::Usage(format!("Failed to compile status regexp: {problem}: `{}`", args.status))
    })?;
    let request =
        client.agent_request("/v1/agent/members").with("segment", &args.segment).with_nonempty("filter", &args.filter);
    let request = if args.wan { request.with("wan", "1") } else { request };
    let mut members: Vec<Value> = client.get(request).await.context("Error retrieving members")?;
    members.retain(|member| {
        status.is_match(status_name(member.get("Status").and_then(Value::as_i64).unwrap_or_default()))
    });
    let is_empty = members.is_empty();
    let Some(members) = args.format.print_or_parse(out, members.into())? else {
        return Ok(if is_empty { ExitCode::from(NO_MATCH) } else { ExitCode::SUCCESS });
    };
    let rows = rows(members, &status);
    if rows.is_empty() {
        if out.is_terminal() {
            out.problem("No member matches.");
        }
        access_hint::explain_empty(client, out).await;
        return Ok(ExitCode::from(NO_MATCH));
    }
    let table = if args.detailed { detailed(&rows) } else { standard(&rows, TableColumns::from_env()?) };
    out.styled(&format_table(table, out.width()))?;
    Ok(ExitCode::SUCCESS)
}

/// A member with derived columns.
struct MemberRow {
    member: AgentMember,
    status: &'static str,
    segment: String,
}

/// The members whose status matches, sorted by segment and name.
fn rows(members: Vec<AgentMember>, wanted: &Regex) -> Vec<MemberRow> {
    let mut rows: Vec<MemberRow> = members
        .into_iter()
        .map(|member| MemberRow { status: status_name(member.status), segment: segment_of(&member), member })
        .filter(|row| wanted.is_match(row.status))
        .collect();
    rows.sort_by(|a, b| (&a.segment, &a.member.name).cmp(&(&b.segment, &b.member.name)));
    rows
}

/// Name of Serf's number for a status.
fn status_name(status: i64) -> &'static str {
    match status {
        1 => "alive",
        2 => "leaving",
        3 => "left",
        4 => "failed",
        _ => "none",
    }
}

/// Segment of a member. Servers are in all segments, others in the one that their tags name.
fn segment_of(member: &AgentMember) -> String {
    match member.tag(TagKey::Segment).unwrap_or_default() {
        "" if member.is_server() => "<all>".into(),
        "" => "<default>".into(),
        named => named.into(),
    }
}

fn address_of(member: &AgentMember) -> String {
    match member.addr.parse() {
        Ok(IpAddr::V6(address)) => format!("[{address}]:{}", member.port),
        _ => format!("{}:{}", member.addr, member.port),
    }
}

fn standard(rows: &[MemberRow], table_columns: TableColumns) -> Vec<Vec<String>> {
    let header = ["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment"];
    let mut table = vec![header.map(String::from).to_vec()];
    table.extend(rows.iter().map(|row| standard_row(row).to_vec()));
    if table_columns == TableColumns::Consul18 {
        table.iter_mut().for_each(|row| _ = row.remove(PARTITION));
    } else if rows.iter().filter(|row| row.status != "left").filter_map(version_of).any(|version| version != VERSION) {
        add_column(&mut table, "Usher", rows.iter().map(|row| version_of(row).unwrap_or_default()));
    }
    if clusters(rows).len() > 1 {
        add_column(&mut table, "Cluster", rows.iter().map(cluster_of));
    }
    table
}

fn add_column<'a>(table: &mut [Vec<String>], header: &'a str, cells: impl Iterator<Item = &'a str>) {
    table.iter_mut().zip(std::iter::once(header).chain(cells)).for_each(|(row, cell)| row.push(cell.to_owned()));
}

fn version_of(row: &MemberRow) -> Option<&str> {
    usher_version(row.member.tag(TagKey::Build)?)
}

/// A table with its header in bold, and the statuses in their colours.
fn format_table(table: Vec<Vec<String>>, width: Option<usize>) -> StyledText {
    let paint = |line, (column, cell): (usize, String)| match (line, column) {
        (0, _) => TextStyle::Strong.paint(cell),
        (_, STATUS) => paint_state(&cell),
        _ => cell.trim().into(),
    };
    let rows = table.into_iter().enumerate();
    let rows = rows.map(|(line, row)| row.into_iter().enumerate().map(|cell| paint(line, cell)).collect());
    // These columns have the same values in every cluster.
    fit_table_without(&["Protocol", "Partition", "Segment"], rows.collect(), width)
}

/// Cluster IDs of the servers that are alive.
fn clusters(rows: &[MemberRow]) -> BTreeSet<&str> {
    let server = |row: &&MemberRow| row.status == "alive" && row.member.is_server();
    rows.iter().filter(server).map(cluster_of).filter(|id| !id.is_empty()).collect()
}

/// ID of the cluster that an agent belongs to, from its tags.
fn cluster_of(row: &MemberRow) -> &str {
    row.member.tag(TagKey::Cluster).unwrap_or_default()
}

fn standard_row(row: &MemberRow) -> [String; 9] {
    let member = &row.member;
    let tag = |key| member.tag(key).unwrap_or_default().to_owned();
    let kind = match member.role() {
        Some(MemberRole::Server) => "server",
        Some(MemberRole::Client) => "client",
        None => {
            let empty = String::new;
            let name = member.name.clone();
            let status = row.status.into();
            return [name, address_of(member), status, "unknown".into(), empty(), empty(), empty(), empty(), empty()];
        }
    };
    let build = match tag(TagKey::Build).split(':').next().unwrap_or_default() {
        "" => "< 0.3".into(),
        build => build.to_owned(),
    };
    let name = member.name.clone();
    let address = address_of(member);
    let status = row.status.into();
    let segment = row.segment.clone();
    [
        name,
        address,
        status,
        kind.into(),
        build,
        tag(TagKey::Protocol),
        tag(TagKey::Datacenter),
        "default".into(),
        segment,
    ]
}

fn detailed(rows: &[MemberRow]) -> Vec<Vec<String>> {
    let header = ["Node", "Address", "Status", "Tags"].map(String::from);
    std::iter::once(header).chain(rows.iter().map(detailed_row)).map(Vec::from).collect()
}

fn detailed_row(row: &MemberRow) -> [String; 4] {
    let mut tags: BTreeMap<&str, &str> =
        row.member.tags.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    tags.insert(TagKey::Segment.as_str(), &row.segment);
    let tags: Vec<String> = tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
    [row.member.name.clone(), address_of(&row.member), row.status.into(), tags.join(",")]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, addr: &str, status: i64, tags: &[(&str, &str)]) -> AgentMember {
        let tags = tags.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        AgentMember { name: name.into(), addr: addr.into(), port: 8301, status, tags, ..AgentMember::default() }
    }

    fn pool() -> Vec<AgentMember> {
        vec![
            member("zeta", "10.0.0.1", 1, &[("role", "node"), ("build", "1.8.7:"), ("vsn", "2"), ("dc", "dc1")]),
            member(
                "alpha",
                "2001:db8::1",
                4,
                &[("role", "consul"), ("build", "1.8.7:ab"), ("vsn", "2"), ("segment", "")],
            ),
            member("beta", "10.0.0.3", 3, &[]),
            member("delta", "10.0.0.4", 2, &[("role", "node"), ("segment", "s1")]),
            member("gamma", "10.0.0.5", 9, &[("role", "other")]),
        ]
    }

    fn lines(text: &impl ToString) -> Vec<String> {
        text.to_string().lines().map(str::to_owned).collect()
    }

    // Consul's command prints the same pool this way.
    #[test]
    fn standard_columns() {
        let rows = rows(pool(), &Regex::new(".*").unwrap());
        let expected = [
            "Node   Address             Status   Type     Build  Protocol  DC   Segment",
            "alpha  [2001:db8::1]:8301  failed   server   1.8.7  2              <all>",
            "beta   10.0.0.3:8301       left     unknown                        ",
            "gamma  10.0.0.5:8301       none     unknown                        ",
            "zeta   10.0.0.1:8301       alive    client   1.8.7  2         dc1  <default>",
            "delta  10.0.0.4:8301       leaving  client   < 0.3                 s1",
        ];
        assert_eq!(lines(&format_table(standard(&rows, TableColumns::Consul18), None)), expected);
        let expected = [
            "Node   Address             Status   Type     Build  Protocol  DC   Partition  Segment",
            "alpha  [2001:db8::1]:8301  failed   server   1.8.7  2              default    <all>",
        ];
        assert_eq!(lines(&format_table(standard(&rows, TableColumns::Current), None))[..2], expected);
    }

    #[test]
    fn versions_are_shown_until_all_agents_have_that_of_the_command() {
        let last_column = |status_of_old, table_columns| -> Vec<String> {
            let members = [("new", 1, VERSION), ("old", status_of_old, "0.3.0")].map(|(name, status, version)| {
                member(name, "10.0.0.1", status, &[("role", "node"), ("build", &format!("1.22.0:usher-{version}"))])
            });
            let table =
                format_table(standard(&rows(members.to_vec(), &Regex::new(".*").unwrap()), table_columns), None);
            lines(&table).iter().map(|line| line.split(' ').next_back().unwrap().to_owned()).collect()
        };
        let [alive, left, failed] = [1, 3, 4];
        assert_eq!(last_column(alive, TableColumns::Current), ["Usher", VERSION, "0.3.0"]);
        assert_eq!(last_column(failed, TableColumns::Current)[0], "Usher");
        assert_eq!(last_column(left, TableColumns::Current)[0], "Segment");
        assert_eq!(last_column(alive, TableColumns::Consul18)[0], "Segment");
    }

    #[test]
    fn clusters_are_shown_if_there_are_several() {
        let server = |name: &str, cluster: &str| {
            member(name, "10.0.0.1", 1, &[("role", "consul"), ("vsn", "2"), ("dc", "dc1"), ("cluster", cluster)])
        };
        let shown = |members: Vec<AgentMember>| {
            format_table(standard(&rows(members, &Regex::new(".*").unwrap()), TableColumns::Consul18), None).to_string()
        };
        let client = member("c1", "10.0.0.3", 1, &[("role", "node"), ("vsn", "2"), ("dc", "dc1"), ("cluster", "7a")]);
        assert!(!shown(vec![server("s1", "7a"), server("s2", "7a"), server("s3", ""), client.clone()]).contains("7a"));
        let expected = [
            "Node  Address        Status  Type    Build  Protocol  DC   Segment    Cluster",
            "s1    10.0.0.1:8301  alive   server  < 0.3  2         dc1  <all>      7a",
            "s2    10.0.0.1:8301  alive   server  < 0.3  2         dc1  <all>      9f",
            "c1    10.0.0.3:8301  alive   client  < 0.3  2         dc1  <default>  7a",
        ];
        assert_eq!(lines(&shown(vec![server("s1", "7a"), server("s2", "9f"), client])), expected);
    }

    #[test]
    fn details() {
        let rows = rows(pool(), &Regex::new("fail|leaving").unwrap());
        let expected = [
            "Node   Address             Status   Tags",
            "alpha  [2001:db8::1]:8301  failed   build=1.8.7:ab,role=consul,segment=<all>,vsn=2",
            "delta  10.0.0.4:8301       leaving  role=node,segment=s1",
        ];
        assert_eq!(lines(&format_table(detailed(&rows), None)), expected);
    }
}
