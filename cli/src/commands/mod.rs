//! The command line: all commands, and the way from arguments to one of them.
//!
//! ```text
//!   arguments ─► argv (Go's flags) ─► clap ─► one command's Args ─► its run(args, client, out) ─► exit code
//!                                       └─► usage: help and errors
//! ```
//!
//! Each command has its own file. Commands that use an agent get an [`ApiClient`], built from their flags and the
//! environment, and run on a single-threaded runtime. The agent creates its own runtime.

// The documentation of arguments is their help in a terminal, where Markdown would only disturb.
#![allow(rustdoc::bare_urls, rustdoc::invalid_html_tags)]

pub mod access_hint;
pub mod acl;
pub mod apply;
pub mod argv;
pub mod catalog;
pub mod completion;
pub mod data_arg;
pub mod debug;
pub mod demo;
mod diagnosis;
pub mod dns;
pub mod error;
pub mod event;
pub mod follow;
pub mod force_leave;
pub mod format;
pub mod forward;
pub mod help;
pub mod info;
pub mod join;
pub mod keygen;
pub mod keyring;
pub mod kv;
pub mod leave;
pub mod lock;
pub mod login;
pub mod logout;
pub mod maint;
pub mod manual;
pub mod members;
pub mod monitor;
pub mod operator;
pub mod registrar;
pub mod reload;
mod remote_action;
pub mod rtt;
pub mod secure;
pub mod services;
pub mod snapshot;
pub mod status;
mod surplus;
pub mod tls;
mod token_sink;
pub mod typo;
pub mod usage;
pub mod validate;
pub mod version;
pub mod watch;

use std::{ffi::OsString, io, process::ExitCode};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use futures_util::future::LocalBoxFuture;
use usher_client::{
    ApiClient, ClientError,
    error::without_os_codes,
    flags::{ClusterFlags, HttpFlags},
    settings::{ClientSettings, process_environment},
};

pub use self::error::CommandError;
use self::{acl::AclClient, surplus::SurplusVerdict, usage::UsageMessage};
use crate::output::{Output, progress};

/// The complete command line.
#[derive(Debug, Parser)]
#[command(
    name = "usher",
    about = help::ABOUT,
    after_help = help::TOUR,
    disable_help_subcommand = true,
    args_override_self = true,
    max_term_width = 100
)]
struct Cli {
    /// Print the version and exit.
    #[arg(short, long)]
    version: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

/// The commands. Each is described at its `Args`.
#[derive(Debug, Subcommand)]
enum Command {
    #[command(subcommand)]
    Acl(acl::Command),
    Agent(AgentArgs),
    Apply(apply::Args),
    #[command(subcommand)]
    Catalog(catalog::Command),
    Completion(completion::Args),
    Debug(debug::Args),
    Demo(demo::Args),
    #[command(subcommand)]
    Dns(dns::Command),
    Event(event::Args),
    Follow(follow::Args),
    ForceLeave(force_leave::Args),
    Forward(forward::Args),
    Info(info::Args),
    Join(join::Args),
    Keygen(keygen::Args),
    Keyring(keyring::Args),
    #[command(subcommand)]
    Kv(kv::Command),
    Leave(leave::Args),
    Lock(lock::Args),
    Login(login::Args),
    Logout(logout::Args),
    Maint(maint::Args),
    Manual(manual::Args),
    Members(members::Args),
    Monitor(monitor::Args),
    #[command(subcommand)]
    Operator(operator::Command),
    #[command(subcommand)]
    Registrar(registrar::Command),
    Reload(reload::Args),
    Rtt(rtt::Args),
    #[command(subcommand)]
    Secure(secure::Command),
    #[command(subcommand)]
    Services(services::Command),
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    Status(status::Args),
    #[command(subcommand)]
    Tls(tls::Command),
    Validate(validate::Args),
    Version(version::Args),
    Watch(watch::Args),
}

/// Runs the command in `argv`, which begins with the program's name.
pub fn run(argv: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut out = Output::stdio();
    let argv: Vec<OsString> = argv.into_iter().collect();
    match parse(argv, &mut out) {
        Ok(command) => report_result(command.run(&mut out), &mut out),
        Err(message) => message.print(&mut out),
    }
}

/// Description of the command line, for the help, manual pages and completion scripts.
pub fn clap_command() -> clap::Command {
    help::for_people(Cli::command())
}

/// Parses arguments into a command, or into the message to print instead. Warnings go to `out`.
fn parse(argv: Vec<OsString>, out: &mut Output) -> Result<Command, UsageMessage> {
    let mut description = surplus::tolerate(Cli::command());
    description.build();
    let argv = usage::help_to_flag(argv);
    if let Some(message) = UsageMessage::for_missing_command(&argv) {
        return Err(message);
    }
    let argv = argv::normalise(&description, argv, argv::SplitValues::NATIVE)
        .map_err(|error| UsageMessage::from_flag_error(&error))?;
    let message = |error: clap::Error| UsageMessage::from_clap_error(&error, &clap_command(), &argv);
    let matches = description.try_get_matches_from_mut(&argv).map_err(message)?;
    match surplus::judge(&matches, &argv) {
        Some(SurplusVerdict::Refuse(word)) => return Err(UsageMessage::unused_word(&word, &clap_command(), &argv)),
        Some(SurplusVerdict::Warn(warning)) => out.problem(warning),
        None => {}
    }
    let line = Cli::from_arg_matches(&matches).map_err(message)?;
    match line.command {
        _ if line.version => Ok(Command::Version(version::Args::default())),
        Some(command) => Ok(command),
        None => Err(UsageMessage::no_command(&clap_command())),
    }
}

fn report_result(result: Result<ExitCode, CommandError>, out: &mut Output) -> ExitCode {
    match result {
        Ok(code) => code,
        // The reader has closed the pipe, which is no error.
        Err(CommandError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        // Scripts match "Unexpected response code". A person is better served by the reason first.
        Err(CommandError::Request { context, source: ClientError::Status { code, text } })
            if out.is_terminal() && !text.trim().is_empty() =>
        {
            let reason = usher_syntax::one_line(&usher_model::permission::PermissionDenied::for_people(&text));
            out.problem(format!("{context}: {reason} (HTTP status {code})"));
            ExitCode::FAILURE
        }
        Err(error) => {
            out.problem(usher_syntax::one_line(&without_os_codes(&error.to_string())));
            ExitCode::FAILURE
        }
    }
}

impl Command {
    fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Acl(command) => command.run(out),
            Self::Agent(args) => Ok(usher_agent::run(args.flags)),
            Self::Apply(args) => block_on(apply::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Catalog(command) => command.run(out),
            Self::Completion(args) => completion::run(&args, out),
            Self::Debug(args) => block_on(debug::run(&args, &agent_client(&args.http)?, out)),
            Self::Demo(args) => block_on(demo::run(&args, out)),
            Self::Dns(command) => command.run(out),
            Self::Event(args) => block_on(event::run(&args, &agent_client(&args.http)?, out)),
            Self::Follow(args) => block_on(follow::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::ForceLeave(args) => block_on(force_leave::run(&args, &agent_client(&args.http)?, out)),
            Self::Forward(args) => block_on(forward::run(&args, &agent_client(&args.http)?, out)),
            Self::Info(args) => block_on(info::run(&args, &agent_client(&args.http)?, out)),
            Self::Join(args) => block_on(join::run(&args, &agent_client(&args.http)?, out)),
            Self::Keygen(args) => keygen::run(&args, out),
            Self::Keyring(args) => block_on(keyring::run(&args, &agent_client(&args.http)?, out)),
            Self::Kv(command) => command.run(out),
            Self::Leave(args) => block_on(leave::run(&args, &agent_client(&args.http)?, out)),
            Self::Lock(args) => block_on(lock::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Login(args) => block_on(login::run(&args, &AclClient::new(&args.acl)?, out)),
            Self::Logout(args) => block_on(logout::run(&args, &AclClient::new(&args.acl)?, out)),
            Self::Maint(args) => block_on(maint::run(&args, &agent_client(&args.http)?, out)),
            Self::Manual(args) => manual::run(&args, out),
            Self::Members(args) => block_on(members::run(&args, &agent_client(&args.http)?, out)),
            Self::Monitor(args) => block_on(monitor::run(&args, &agent_client(&args.http)?, out)),
            Self::Operator(command) => command.run(out),
            Self::Registrar(command) => command.run(out),
            Self::Rtt(args) => block_on(rtt::run(&args, &agent_client(&args.http)?, out)),
            Self::Reload(args) => block_on(reload::run(&args, out)),
            Self::Secure(command) => command.run(out),
            Self::Services(command) => command.run(out),
            Self::Snapshot(command) => command.run(out),
            Self::Status(args) if args.ready => block_on(status::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Status(args) => {
                diagnosis::run(cluster_client(&args.cluster)?, async |client| status::run(&args, client, out).await)
            }
            Self::Tls(command) => command.run(out),
            Self::Validate(args) => validate::run(&args, out),
            Self::Version(args) => version::run(&args, out),
            Self::Watch(args) => block_on(watch::run(&args, &cluster_client(&args.cluster)?, out)),
        }
    }
}

/// Creates a client from a command's flags and the environment.
fn agent_client(flags: &HttpFlags) -> Result<ApiClient, CommandError> {
    new_client(ClientSettings::from_flags(flags, &process_environment))
}

/// Like [`agent_client`], for commands that query the cluster.
fn cluster_client(flags: &ClusterFlags) -> Result<ApiClient, CommandError> {
    new_client(ClientSettings::from_cluster_flags(flags, &process_environment))
}

fn new_client(settings: Result<ClientSettings, ClientError>) -> Result<ApiClient, CommandError> {
    let client = settings.and_then(ApiClient::new).map_err(CommandError::Client)?;
    Ok(client.with_wait_observer(progress::report_wait))
}

/// Runs a command that uses an agent.
fn block_on(command: impl Future<Output = Result<ExitCode, CommandError>>) -> Result<ExitCode, CommandError> {
    block_on_boxed(Box::pin(command))
}

/// Boxed, because the runtime's code is compiled for each type of future. This way there is one type for all commands.
fn block_on_boxed(command: LocalBoxFuture<'_, Result<ExitCode, CommandError>>) -> Result<ExitCode, CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandError::Other(format!("cannot start: {error}")))?;
    runtime.block_on(command)
}

/// Run an agent
///
/// Starts the agent and runs until it is interrupted. The agent answers DNS
/// queries, serves the HTTP API and registers the services of this host. With
/// -server it also stores the catalog.
///
/// Examples:
///     usher agent -dev
///     usher agent -server -bootstrap-expect=1 -bind=127.0.0.1 -data-dir=/var/lib/usher
///     usher agent -config-dir=/etc/usher.d
///     usher agent -secure -server -bootstrap-expect=3 -data-dir=/var/lib/usher
#[derive(clap::Args, Clone, Debug)]
#[command(verbatim_doc_comment)]
pub struct AgentArgs {
    #[command(flatten)]
    flags: usher_config::AgentFlags,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Command, UsageMessage> {
        parse(line.split_whitespace().map(OsString::from).collect(), &mut Output::new(io::sink(), io::sink()))
    }

    #[test]
    fn the_description_is_sound() {
        Cli::command().debug_assert();
        clap_command().debug_assert();
    }

    /// The list has each command of Consul 1.8.7 with its flags. Those with a value end in `=`.
    #[test]
    fn every_flag_of_consuls_commands_is_known() {
        let list = include_str!("../../../testdata/consul/flags.txt");
        for (command, flags) in list.lines().filter_map(|line| line.split_once(": ")) {
            let flags = flags.replace("= ", "=1 ");
            let message = parsed(&format!("usher {command} {flags} -help")).unwrap_err();
            let (text, _) = message.text();
            assert!(!text.contains("not defined") && !text.contains("no command"), "{command}: {text}");
        }
        assert!(list.lines().count() > 60);
    }

    /// The words of an example as a shell passes them, up to a pipe, a redirection or a comment.
    fn words_of(example: &str) -> Vec<OsString> {
        let word = regex::Regex::new(r#"(?:'[^']*'|"[^"]*"|\S)+"#).unwrap();
        let words = word.find_iter(example).map(|found| found.as_str());
        let words = words.take_while(|word| !word.starts_with(['|', '>', '<', '&', '#']));
        words.map(|word| word.replace(['\'', '"'], "").into()).collect()
    }

    #[test]
    fn every_command_has_examples_that_can_be_pasted() {
        let root = clap_command();
        let mut paths = vec![String::new()];
        while let Some(path) = paths.pop() {
            let below = help::find_command(&root, &path).get_subcommands();
            paths.extend(below.map(|command| format!("{path} {}", command.get_name()).trim().to_owned()));
            let text = help::render(&root, &path);
            let (_, examples) = text.split_once("\nExample").unwrap_or_else(|| panic!("no example:\n{text}"));
            let examples = examples.replace("\\\n", " ");
            let examples = examples.lines().skip(1).take_while(|line| !line.is_empty());
            for example in examples.filter(|line| line.starts_with("    usher ")) {
                let result = parse(words_of(example), &mut Output::new(io::sink(), io::sink()));
                assert!(result.is_ok(), "{example}: {result:?}");
            }
            assert!(!text.contains("true|false"), "{text}");
        }
    }

    // Exit codes are those of Consul's command.
    #[test]
    fn invalid_commands_are_reported() {
        let table = [
            ("usher", 127, "Usage: usher"),
            ("usher nosuch", 127, "there is no command 'nosuch'"),
            ("usher membres", 127, "there is no command 'membres' (did you mean 'members'?)"),
            ("usher catalog service", 1, "there is no command 'catalog service' (did you mean 'services list'?)"),
            ("usher -nosuch", 127, "not defined: -nosuch"),
            ("usher acl", 1, "Usage: usher acl"),
            ("usher acl token", 1, "Usage: usher acl token"),
            ("usher acl nonsense", 1, "there is no command 'acl nonsense'"),
            ("usher acl translate-rules -token-accessor x", 1, "usher acl policy create"),
            ("usher acl policy list -format=xml", 1, "invalid value \"xml\": must be one of pretty, json"),
            ("usher acl token create -expires-ttl=soon", 1, "for flag -expires-ttl: time: invalid duration"),
            ("usher exec uptime", 1, "usher watch -type=event"),
            ("usher kv put -flags=-1 x", 1, "invalid value \"-1\" for flag -flags: parse error"),
            ("usher kv nosuch", 1, "there is no command 'kv nosuch'"),
            ("usher connect ca", 1, "service mesh"),
            ("usher config list", 1, "service mesh"),
            ("usher -autocomplete-install", 1, "usher completion bash"),
            ("usher catalog", 1, "usher catalog nodes -service=web"),
            ("usher catalog nosuch", 1, "there is no command 'catalog nosuch' (see 'usher catalog -help')"),
            ("usher operator autopilot", 1, "Usage: usher operator autopilot"),
            ("usher operator raft remove-peer -id", 1, "flag needs an argument: -id"),
            (
                "usher operator autopilot set-config -max-trailing-logs=-1",
                1,
                "invalid value \"-1\" for flag -max-trailing-logs",
            ),
            ("usher operator autopilot set-config -last-contact-threshold=abc", 1, "invalid duration \"abc\""),
            ("usher keyring -relay-factor=x", 1, "invalid value \"x\" for flag -relay-factor"),
            ("usher operator raft", 1, "Usage: usher operator raft"),
            ("usher catalog services extra", 1, "Too many arguments: 'extra'"),
            ("usher catalog nodes -node-meta=x", 1, "for flag -node-meta: Missing \"=\" value in argument: x"),
            ("usher leave extra", 1, "Too many arguments: 'extra'"),
            ("usher secure rotate status", 1, "'status' was not expected (did you mean -status?)"),
            ("usher maint -enable web", 1, "(did you mean -service=web?)"),
            ("usher keyring -install=a b", 1, "Too many arguments: 'b'"),
            ("usher acl policy delete web", 1, "(did you mean -name=web?)"),
            ("usher acl policy delete 4be56c77", 1, "(did you mean -id=4be56c77?)"),
            ("usher acl token create description=x", 1, "(did you mean -description=x?)"),
            ("usher acl token create -local false", 1, "(did you mean -local=false?)"),
            ("usher debug extra", 1, "Too many arguments: 'extra'"),
            ("usher operator usage instances extra", 1, "Too many arguments: 'extra'"),
            ("usher members -nosuch", 1, "flag provided but not defined: -nosuch (see 'usher members -help')"),
            ("usher services register -port=abc", 1, "invalid value \"abc\" for flag -port: parse error"),
            ("usher services deregister -name=x", 1, "not defined: -name (see 'usher services deregister -help')"),
            ("usher agent -dev extra", 1, "Too many arguments: 'extra'"),
            ("usher agent -node-meta x", 1, "-node-meta: expected key:value, got 'x' (see 'usher agent -help')"),
            ("usher agent -server=maybe", 1, "invalid boolean value \"maybe\" for -server: parse error"),
            ("usher completion tcsh", 1, "must be one of bash"),
            ("usher watch -nosuch", 1, "not defined: -nosuch (see 'usher watch -help')"),
        ];
        for (line, code, text) in table {
            let message = parsed(line).map(|command| format!("{command:?}")).unwrap_err();
            assert_eq!((message.code(), message.text().1), (code, false), "{line}");
            assert!(message.text().0.contains(text), "{line}: {}", message.text().0);
        }
    }

    #[test]
    fn help_is_a_result() {
        for line in ["usher -h", "usher help", "usher --help"] {
            let message = parsed(line).map(|command| format!("{command:?}")).unwrap_err();
            assert_eq!((message.code(), message.text().1), (0, true), "{line}");
            assert!(message.text().0.contains("dig @127.0.0.1"), "{line}");
        }
        for line in ["usher members -wan -help", "usher help members", "usher members -h -status=x"] {
            let message = parsed(line).map(|command| format!("{command:?}")).unwrap_err();
            assert_eq!((message.code(), message.text().1), (0, true), "{line}");
            assert!(message.text().0.contains("usher members -status="), "{line}");
        }
    }

    #[test]
    fn valid_commands() {
        let table = [
            ("usher -v", "Version("),
            ("usher --version", "Version("),
            ("usher version extra", "Version("),
            ("usher members -status=a -wan=true -status b", "status: \"b\", wan: true"),
            ("usher agent -dev -server=false -node a", "dev: true"),
            ("usher reload extra", "Reload("),
            ("usher catalog nodes --near _agent", "near: \"_agent\""),
            ("usher join 10.0.0.1 -wan 10.0.0.2", "wan: true, addresses: [\"10.0.0.1\", \"10.0.0.2\"]"),
            ("usher operator raft list-peers -stale", "stale: true"),
            ("usher operator raft remove-peer -address=1.2.3.4:8300", "address: Some(\"1.2.3.4:8300\")"),
            ("usher operator autopilot set-config -cleanup-dead-servers=false -min-quorum 3", "min_quorum: Some(3)"),
            ("usher keyring -list -local-only", "list: true"),
            ("usher acl token read -id=4be5 -meta", "accessor_id: \"4be5\""),
            ("usher acl token update -id=4be5", "accessor_id: \"\", id: \"4be5\""),
            ("usher acl explain secret key:list x", "words: [\"secret\", \"key:list\", \"x\"]"),
            ("usher login -method=corp -meta=a=b -meta c=d", "key: \"c\", value: \"d\""),
            ("usher watch -type=nodes -shell=false env -i -type=x", "child: [\"env\", \"-i\", \"-type=x\"]"),
            ("usher kv put -flags=0x10 a -----BEGIN", "flags: 16, base64: false, words: [\"a\", \"-----BEGIN\"]"),
            ("usher lock -n=3 a make -n=4", "words: [\"a\", \"make\", \"-n=4\"]"),
            ("usher lock -try=1s a true", "timeout: 1000000000"),
            ("usher watch -passingonly -type=service", "passingonly: true"),
            ("usher watch -passingonly false jq", "child: [\"jq\"]"),
            ("usher kv put - -", "words: [\"-\", \"-\"]"),
            ("usher watch -type nodes -- env -help", "child: [\"env\", \"-help\"]"),
        ];
        for (line, expected) in table {
            let command = parsed(line).map(|command| format!("{command:?}"));
            assert!(command.as_ref().is_ok_and(|command| command.contains(expected)), "{line}: {command:?}");
        }
    }
}
