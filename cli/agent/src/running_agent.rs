//! A running agent: its parts, its reloads and its end.

use std::{pin::pin, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::{error, info, warn};
use usher_client::{settings::process_environment, watch::agent::RunningWatches};
use usher_cluster::agent::{Agent, Options, ReloadableConfig, SecureOptions, ServerRole};
use usher_config::{AgentFlags, Config, EncryptedDns, HttpListenAddr, config_files, reload::SettingChange};
use usher_dns::serve::{
    DnsListeners, DnsServer, DnsSources, EncryptedListeners, InheritedSockets, PreparedDnsPolicy, TlsIdentity,
};
use usher_forward::PreparedForwards;
use usher_gossip::membership::MemberStatus;
use usher_http::{ApiState, Control, RequestLimiter};
use usher_model::api::ReloadReport;
use usher_platform::{
    conditions::ConditionKind,
    net::resolver,
    process::{Signal, SignalListener},
    service::OwnState,
    supervisor::{essential, restarting},
    tasks,
    thread_group::ThreadGroup,
};
use usher_telemetry::{
    audit::{AuditGaps, AuditLog, AuditOptions},
    logging::LogHub,
    metrics::AgentMetrics,
};

use super::{
    AgentError, ReloadError, auto_reload, banner,
    certificates::{AgentCertificates, PendingCertificates},
    dns_updates,
    file_stamps::FileStamps,
    forwards::{AgentForwards, OpenedSockets},
    free_memory,
    host_address::{AddressChange, HostAddresses},
    listeners,
    node_names::NodeNameResolver,
    pid_file::PidFile,
    print_error, process_conditions, ready_socket, reload_socket,
    service_manager::{self, ServiceManager},
    signals,
    socket_handover::{self, HandedSockets},
    startup_hints,
};
use crate::api::ApiExtensions;

/// Maximum number of queued control requests from the HTTP API. Further senders wait.
const CONTROL_QUEUE: usize = 8;
/// Maximum time of a graceful leave.
const LEAVE_TIME: Duration = Duration::from_secs(15);
/// Maximum time that open HTTP requests may take to end.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// The way in which an agent has ended.
pub(crate) enum AgentEnd {
    Exit(u8),
    /// It has to start again, at this address.
    AddressChanged(AddressChange),
}

/// All parts of a running agent.
pub(crate) struct RunningAgent {
    flags: AgentFlags,
    config: Config,
    log: LogHub,
    audit_gaps: Arc<AuditGaps>,
    pub(crate) agent: Agent,
    secrets_changed: watch::Receiver<()>,
    /// `None` if DNS is disabled.
    dns: Option<DnsServer>,
    node_names: NodeNameResolver,
    forwards: AgentForwards,
    certificates: AgentCertificates,
    api: Arc<ApiState>,
    http: JoinHandle<()>,
    stop_http: CancellationToken,
    control: mpsc::Receiver<Control>,
    signals: SignalListener,
    manager: ServiceManager,
    watches: RunningWatches,
    _socket_files: Vec<listeners::UnixSocketFile>,
    _pid_file: Option<PidFile>,
}

impl RunningAgent {
    /// Starts every part. When this returns, the agent answers queries.
    pub(crate) async fn start(
        flags: AgentFlags,
        config: Config,
        secure: Option<SecureOptions>,
        log: LogHub,
        audit_gaps: Arc<AuditGaps>,
        manager: ServiceManager,
        sockets: HandedSockets,
    ) -> Result<Self, AgentError> {
        let signals = signals::listen(&manager)?;
        // After a late network the watchdog runs already.
        let _starting = AbortOnDropHandle::new(tasks::spawn(manager.clone().feed_watchdog(Vec::new())));
        let stamps = FileStamps::read(config_files(&flags));
        config.agent.health.probe.tls.check().map_err(AgentError::Certificates)?;
        let certificates = AgentCertificates::load(&config)?;
        let mut forwards = AgentForwards::default();
        let forward_sockets = forwards.open(&config, sockets.forward)?;
        let http_sockets = listeners::open_http(&config, &certificates.https)?;
        let inherited = InheritedSockets::new(sockets.dns);
        listeners::probe_dns(&config.dns.addrs, &config.dns.encrypted, &inherited)?;
        let metrics = AgentMetrics::new(config.http.metrics.clone());
        metrics.install()?;

        let raft_threads = match config.agent.server {
            true => ThreadGroup::start("raft")?,
            false => ThreadGroup::default(),
        };
        let gossip_threads = ThreadGroup::start("gossip")?;
        let watchdog = manager.clone().feed_watchdog(vec![raft_threads.clone(), gossip_threads.clone()]);
        let options = Options {
            tls: certificates.internal_rpc.clone(),
            secure,
            raft_threads,
            gossip_threads,
            boot_id: usher_platform::host::boot_id(),
            ..config.agent.clone()
        };
        let (agent, server_port) = Agent::start(options).await?;
        let conditions = agent.conditions();
        let secrets_changed = agent.secrets().watch_secrets();
        agent.start_expiry_task(certificates.lister(), certificates.api_name_lister());
        keep_audit_gaps(&log, &agent);
        agent.issue_diagnosis_token().await;
        // Written after the start, because if another agent holds the data directory, the file belongs to that one.
        let pid_file = match &config.process.pid_file {
            None => None,
            Some(path) => Some(
                PidFile::write(path)
                    .map_err(|source| AgentError::PidFile { path: path.display().to_string(), source })?,
            ),
        };
        let dns = start_dns(&config, certificates.dns_identity(), inherited, &agent, &log).await?;
        resolver::set_own_domain(dns.as_ref().map(|dns| Arc::new(dns.handle()) as _));
        let node_names = NodeNameResolver::start(&agent, &config);
        let prepared = forwards.prepare(&config, &forward_sockets)?;
        forwards.replace(&config, forward_sockets, prepared, dns.as_ref(), conditions);
        let (control_sender, control) = mpsc::channel(CONTROL_QUEUE);
        let stop_http = CancellationToken::new();
        let api = Arc::new(ApiState {
            agent: agent.clone(),
            dns: dns.as_ref().map(|dns| Arc::new(dns.handle()) as _),
            forwards: forwards.reporter(),
            log: log.clone(),
            options: ArcSwap::from_pointee(config.http.options.clone()),
            shared_replies: Arc::default(),
            request_limiter: RequestLimiter::default(),
            metrics,
            control: control_sender.clone(),
            debug_config: config.debug_config(agent.node_id()),
            stopping: stop_http.clone(),
        });
        agent.start_query_reports(api.dns.clone());
        let routed = Arc::new(ApiExtensions::default().start(api.clone()));
        let serving = usher_http::serve(http_sockets.listeners, server_port, routed, stop_http.clone());
        let http = tasks::spawn(essential("http-server", serving));
        certificates.watch_files(conditions.clone(), stop_http.clone());
        let observed = (conditions.clone(), dns.as_ref().map(DnsServer::handle), audit_gaps.clone());
        let observe = |(conditions, dns, audit_gaps)| process_conditions::observe(conditions, dns, audit_gaps);
        tasks::spawn(stop_http.clone().run_until_cancelled_owned(restarting("conditions", observed, observe)));
        tasks::spawn(restarting("free-memory", stop_http.clone(), free_memory::release_regularly));
        tasks::spawn(essential("watchdog", watchdog));
        if let Some(path) = manager.reload_socket.clone() {
            let serving = essential("reload-socket", reload_socket::serve(path, control_sender.clone()));
            tasks::spawn(stop_http.clone().run_until_cancelled_owned(serving));
        }
        if let Some(path) = process_environment(ready_socket::VARIABLE) {
            let serving = essential("ready-socket", ready_socket::serve(path.into(), api.clone()));
            tasks::spawn(stop_http.clone().run_until_cancelled_owned(serving));
        }
        if config.process.auto_reload {
            let reloading = auto_reload::reload_on_change(flags.clone(), stamps, control_sender, stop_http.clone());
            tasks::spawn(essential("auto-reload", reloading));
        }
        let mut running = Self {
            flags,
            config,
            log,
            audit_gaps,
            agent,
            secrets_changed,
            dns,
            node_names,
            forwards,
            certificates,
            api,
            http,
            stop_http,
            control,
            signals,
            manager,
            watches: RunningWatches::default(),
            _socket_files: http_sockets.socket_files,
            _pid_file: pid_file,
        };
        running.configure_history();
        running.watch_servers();
        running.announce();
        running.watches.update(&running.config.watches, &running.config.http.addrs);
        Ok(running)
    }

    fn configure_history(&self) {
        if let Some(history) = self.agent.server().and_then(ServerRole::history) {
            history.set_criteria(self.config.http.options.dns_criteria);
        }
    }

    /// Starts the task that warns while there is no leader or server.
    fn watch_servers(&self) {
        let state = (self.agent.clone(), self.stop_http.clone());
        if !self.config.agent.server {
            tasks::spawn(restarting("hints", state, |(agent, stop)| startup_hints::warn_while_serverless(agent, stop)));
        } else if self.agent.options().bootstrap_expect == 0 {
            tasks::spawn(restarting("hints", state, |(agent, stop)| startup_hints::warn_while_leaderless(agent, stop)));
        }
    }

    /// Announces on standard output, in the log and to the service manager that the agent runs.
    fn announce(&self) {
        for line in banner::lines(&self.config, self.agent.node_id()) {
            self.log.print(line);
        }
        self.log.print("\n==> Log data will now stream in as it occurs:\n");
        self.log.release_stdout();
        for warning in &self.config.warnings {
            warn!(target: "agent", "{warning}");
        }
        for refused in &self.config.refused_definitions {
            error!(target: "agent", "Invalid definition, not registered: {refused}");
        }
        for address in &self.config.dns.addrs {
            info!(target: "agent", %address, network = "udp", "Started DNS server");
            info!(target: "agent", %address, network = "tcp", "Started DNS server");
        }
        let EncryptedDns { tls, https, quic, .. } = &self.config.dns.encrypted;
        for (addresses, network) in [(tls, "tls"), (https, "https"), (quic, "quic")] {
            for address in addresses {
                info!(target: "agent", %address, network, "Started DNS server");
            }
        }
        for listen in &self.config.http.addrs {
            let network = if matches!(listen, HttpListenAddr::Tcp(_)) { "tcp" } else { "unix" };
            info!(target: "agent", address = %listen, network, "Started HTTP server");
        }
        for listen in &self.config.http.encrypted.addrs {
            info!(target: "agent", address = %listen, network = "tls", "Started HTTPS server");
        }
        self.log.print("==> Usher agent running!");
        banner::next_steps(&self.config).into_iter().for_each(|line| self.log.print(line));
        let ready = self.manager.clone().report_ready(service_manager::wait_until_registered(self.agent.clone()));
        tasks::spawn(self.stop_http.clone().run_until_cancelled_owned(ready));
    }

    /// Runs until the agent has to end, and stops every part.
    pub(crate) async fn until_end(mut self, addresses: HostAddresses) -> AgentEnd {
        let end = self.handle_events(addresses).await;
        self.stop().await;
        if let AgentEnd::Exit(code) = end {
            info!(target: "agent", code, "Exit code");
        }
        end
    }

    async fn handle_events(&mut self, addresses: HostAddresses) -> AgentEnd {
        let mut address_change = pin!(addresses.watch(self.flags.clone(), self.agent.clone()));
        loop {
            let agent = self.agent.clone();
            tokio::select! {
                request = self.signals.next() => match request {
                    Signal::Hangup => {
                        info!(target: "agent", signal = signals::name(request), "Caught");
                        if let Err(error) = self.reload().await {
                            error!(target: "agent", %error, "Failed to reload the configuration");
                        }
                    }
                    signals::HOST_SHUTS_DOWN => {
                        info!(target: "agent", "The host shuts down: its instances leave DNS, and its sessions end");
                        self.agent.announce_stop(true).await;
                    }
                    request => return AgentEnd::Exit(self.handle_termination(request).await),
                },
                Some(request) = self.control.recv() => match request {
                    Control::Reload(sender) => reply(sender, self.reload().await.map_err(Into::into)),
                    Control::Leave(sender) => {
                        let left = self.leave().await;
                        reply(sender, ());
                        return AgentEnd::Exit(left);
                    }
                },
                Ok(()) = self.secrets_changed.changed() => self.reload_certificates().await,
                reason = agent.wait_for_failure() => {
                    error!(target: "agent", reason, "Fatal error, the agent exits");
                    self.log.flush();
                    reason.lines().for_each(print_error);
                    return AgentEnd::Exit(1);
                }
                change = &mut address_change => {
                    info!(target: "agent", "{change}: restarting");
                    return AgentEnd::AddressChanged(change);
                }
            }
        }
    }

    async fn handle_termination(&mut self, request: Signal) -> u8 {
        info!(target: "agent", signal = signals::name(request), "Caught");
        let graceful = match request {
            Signal::Interrupt => !self.config.process.skip_leave_on_interrupt,
            Signal::Terminate if self.manager.restarts_on_terminate => false,
            _ => self.config.process.leave_on_terminate,
        };
        if !graceful {
            info!(target: "agent", "Stopping with exit code 1, and without leaving the cluster gracefully");
            return 1;
        }
        info!(target: "agent", "Gracefully shutting down agent...");
        // A signal is how agents are restarted. `usher leave` is how they are removed.
        self.agent.pools().plan_return(self.agent.has_leader());
        let code = self.leave().await;
        self.manager.exit_code_after_signal(code)
    }

    /// Leaves the cluster. A signal or the timeout ends the attempt.
    async fn leave(&mut self) -> u8 {
        let agent = self.agent.clone();
        let drain = self.config.process.leave_drain;
        let leaving = async {
            let is_alone =
                agent.pools().members_lan().iter().filter(|member| member.status == MemberStatus::Alive).count() < 2;
            agent.leave().await;
            // Clients need the time to switch to other agents. Without other members there is nothing to wait for.
            if !is_alone {
                tokio::time::sleep(drain).await;
            }
        };
        tokio::select! {
            () = leaving => 0,
            request = signals::next_termination(&mut self.signals) => {
                info!(target: "agent", signal = signals::name(request), "Caught second signal, exiting");
                1
            }
            () = tokio::time::sleep(LEAVE_TIME + drain) => {
                warn!(target: "agent", "Timeout on graceful leave. Exiting");
                1
            }
        }
    }

    /// Announces the stop, and stops every part, the HTTP API first. A signal ends the wait.
    async fn stop(self) {
        service_manager::notify(OwnState::Stopping);
        info!(target: "agent", "Requesting shutdown");
        let Self { dns, forwards, agent, api, http, stop_http, mut signals, watches, .. } = self;
        drop(watches);
        let ending = async {
            // The last responses tell holders of locks what becomes of their sessions.
            agent.announce_stop(false).await;
            stop_http.cancel();
            if tokio::time::timeout(DRAIN_TIME, http).await.is_err() {
                warn!(target: "agent", "requests in progress did not finish in time");
            }
            if let Some(stats) = api.dns.as_ref().and_then(|dns| dns.query_stats()) {
                agent.end_query_reports(stats).await;
            }
            drop(api);
            if let Some(dns) = dns {
                socket_handover::leave_sockets(&dns);
                dns.shutdown().await;
            }
            // After DNS, whose sockets matter more if the service manager has no room for all.
            forwards.stop();
            agent.shutdown().await;
        };
        tokio::select! {
            () = ending => info!(target: "agent", "shutdown complete"),
            request = signals::next_termination(&mut signals) => {
                let signal = signals::name(request);
                warn!(target: "agent", signal, "Caught another signal, exiting before the shutdown is complete");
            }
        }
    }

    /// Reloads the configuration, and notifies the service manager before and after.
    async fn reload(&mut self) -> Result<ReloadReport, ReloadError> {
        service_manager::notify(OwnState::Reloading);
        let result = self.apply_changed_config().await;
        self.agent.conditions().set(ConditionKind::ReloadFailed, "", result.as_ref().err().map(ToString::to_string));
        service_manager::notify(OwnState::Ready);
        result
    }

    /// Has HTTPS and encrypted DNS use the certificates that a rotation has brought.
    async fn reload_certificates(&self) {
        match self.certificates.prepare(&self.config).await {
            Ok(certificates) => self.certificates.activate(certificates),
            Err(error) => {
                error!(target: "agent", %error, "The changed certificates are invalid, keeping the current ones")
            }
        }
    }

    /// Applies all settings that can change at run time, or none.
    async fn apply_changed_config(&mut self) -> Result<ReloadReport, ReloadError> {
        info!(target: "agent", "Reloading configuration...");
        let flags = self.flags.clone();
        let before = self.config.clone();
        let (next, changes) = tokio::task::spawn_blocking(move || before.reload(&flags)).await??;
        let prepared = self.prepare_config(&next).await?;
        let declared = ReloadableConfig {
            services: next.agent.services.to_vec(),
            checks: next.agent.checks.clone(),
            node_meta: next.agent.node_meta.clone(),
            discard_check_output: next.agent.health.discard_output,
        };
        // The last step that can fail, and the first that changes something.
        let pending = self.agent.registrations().reload(declared).await?;
        self.agent.reload_agent_tokens(next.agent.acl.agent_tokens.clone()).await;
        self.activate_config(next, prepared);
        log_changes(&changes);
        let mut report = self.agent.registrations().publish_reload(pending, self.agent.has_leader()).await;
        report.warnings.splice(..0, self.config.warnings.iter().map(ToString::to_string));
        let names =
            |in_force| changes.iter().filter(|it| it.in_force == in_force).map(|it| it.setting.clone()).collect();
        Ok(ReloadReport { in_force: names(true), after_restart: names(false), ..report })
    }

    /// Takes the steps of a reload that can fail. None of them changes what the agent does.
    async fn prepare_config(&self, next: &Config) -> Result<PreparedConfig, ReloadError> {
        // Checks keep using the files that were named at the start.
        let tls = self.agent.options().health.probe.tls.clone();
        if next.agent.health.probe.tls != tls {
            warn!(target: "agent", "Checks over TLS use the changed certificate files after a restart");
        }
        tokio::task::spawn_blocking(move || tls.check()).await??;
        let certificates = self.certificates.prepare(next).await?;
        let dns = self.dns.as_ref().map(|dns| dns.prepare(next.dns.policy.clone())).transpose()?;
        let forward_sockets = self.forwards.open(next, Vec::new())?;
        let forwards = self.forwards.prepare(next, &forward_sockets)?;
        let audit = reopen_audit_log(self.log.clone(), next.audit.clone(), self.audit_gaps.clone()).await?;
        Ok(PreparedConfig { certificates, dns, forward_sockets, forwards, audit })
    }

    fn activate_config(&mut self, next: Config, prepared: PreparedConfig) {
        let PreparedConfig { certificates, dns, forward_sockets, forwards, audit } = prepared;
        self.log.set_level(next.log.level);
        self.log.set_audit_log(audit);
        keep_audit_gaps(&self.log, &self.agent);
        if let Some((server, policy)) = self.dns.as_ref().zip(dns) {
            server.reconfigure(policy);
        }
        self.node_names.reconfigure(&next);
        self.forwards.replace(&next, forward_sockets, forwards, self.dns.as_ref(), self.agent.conditions());
        self.certificates.activate(certificates);
        self.api.options.store(Arc::new(next.http.options.clone()));
        self.watches.update(&next.watches, &next.http.addrs);
        for warning in next.warnings.iter().filter(|warning| !self.config.warnings.contains(warning)) {
            warn!(target: "agent", "{warning}");
        }
        self.config = next;
        self.configure_history();
    }
}

/// The parts of a new configuration whose creation can fail.
struct PreparedConfig {
    certificates: PendingCertificates,
    dns: Option<PreparedDnsPolicy>,
    forward_sockets: OpenedSockets,
    forwards: PreparedForwards,
    audit: Option<AuditLog>,
}

/// Opens the files of the audit log, even if its settings are unchanged: another program may have moved them away.
async fn reopen_audit_log(
    log: LogHub,
    options: Option<AuditOptions>,
    gaps: Arc<AuditGaps>,
) -> Result<Option<AuditLog>, ReloadError> {
    let reopen = move || {
        // Flush first, to keep events in order if the same file is reopened.
        if let Some(Err(error)) = log.audit_log().map(|audit| audit.flush()) {
            warn!(target: "agent", %error, "Reopening the audit log before its last events are written");
        }
        options.as_ref().map(|options| AuditLog::open(options, &gaps)).transpose()
    };
    Ok(tokio::task::spawn_blocking(reopen).await??)
}

/// Has the audit log tell its gaps, and keep later ones in the data directory, which this agent has locked.
fn keep_audit_gaps(log: &LogHub, agent: &Agent) {
    let Some((audit, data_dir)) = log.audit_log().zip(agent.options().data_dir.as_ref()) else { return };
    if let Err(error) = tokio::task::block_in_place(|| audit.keep_gaps_in(&data_dir.join("audit-gaps.json"))) {
        warn!(target: "agent", %error, "Gaps in the audit log will not be reported after a restart");
    }
}

async fn start_dns(
    config: &Config,
    identity: Option<TlsIdentity>,
    inherited: InheritedSockets,
    agent: &Agent,
    log: &LogHub,
) -> Result<Option<DnsServer>, AgentError> {
    let EncryptedDns { tls, https, quic, .. } = config.dns.encrypted.clone();
    let encrypted = identity.map(|identity| EncryptedListeners { tls, https, quic, identity });
    if config.dns.addrs.is_empty() && encrypted.is_none() {
        return Ok(None);
    }
    let sources = DnsSources {
        catalog: agent.catalog().clone(),
        acl_resolver: agent.acl_resolver().clone(),
        subscriptions: agent.role().subscription_source(),
        datacenters: Some(agent.remote_datacenters()),
        updates: Some(dns_updates::route(agent, log)),
        conditions: agent.conditions().clone(),
    };
    let policy = config.dns.policy.clone();
    let listeners = DnsListeners { plain: &config.dns.addrs, encrypted: encrypted.as_ref(), inherited };
    Ok(Some(DnsServer::start_with(config.dns.backend, listeners, policy, sources).await?))
}

/// Sends a reply. The receiver may be gone.
fn reply<T>(sender: oneshot::Sender<T>, value: T) {
    let _gone = sender.send(value);
}

/// Logs the settings that a reload has changed, and those that need a restart.
fn log_changes(changes: &[SettingChange]) {
    for SettingChange { setting, value, in_force } in changes {
        if *in_force {
            info!(target: "agent", setting, value, "Reloaded");
        } else {
            warn!(target: "agent", setting, value, "Changed setting takes effect after a restart");
        }
    }
}
