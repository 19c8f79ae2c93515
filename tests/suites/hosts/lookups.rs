//! Programs that keep looking up names on a machine, each with another resolver library, and a name server for its network.
//! Their sources are in `tests/clients/resolvers`.

use std::{collections::BTreeMap, env};

use usher_tests::{poll::eventually, programs::python_package};

use super::machines::{MachineNetwork, TestMachine};

pub(super) const NAME_SERVER: &str = "10.251.0.2";
pub(super) const SERVICE: &str = "web.service.consul";
pub(super) const QUICK_NAME: &str = "*.quick.example";
pub(super) const SLOW_NAME: &str = "*.slow.example";
const LIBRARIES: [&str; 4] = ["glibc", "musl", "go", "c-ares"];

/// Starts the name server at [`NAME_SERVER`], in place of a former one. `mode` is `cookies` or `plain`.
pub(super) fn start_name_server(network: &MachineNetwork, mode: &str) {
    network.run(&format!(
        r#"ip address replace {NAME_SERVER}/24 dev lan
        while pkill -f 'name_server[.]py'; do sleep 0.05; done
        python3 tests/clients/resolvers/name_server.py {NAME_SERVER} {mode} &>"$WORK/queries" &
        until dig @{NAME_SERVER} +tries=1 +time=1 example >/dev/null; do sleep 0.05; done"#
    ));
}

/// The names below `consul` that the name server has been asked for.
pub(super) fn leaked_names(network: &MachineNetwork) -> String {
    network.run(r#"{ grep '[.]consul$' "$WORK/queries" || true; } | sort | uniq -c"#)
}

/// The number of lookups by library, name and result: `found`, `denied` or `failed`.
pub(super) type LookupCounts = BTreeMap<[String; 3], usize>;

/// The programs run beside the machine, in its network and with a copy of its `resolv.conf`.
pub(super) struct RunningLookups<'n> {
    network: &'n MachineNetwork,
    names: Vec<&'static str>,
}

impl<'n> RunningLookups<'n> {
    /// Returns when each program has found each name.
    pub(super) fn start(network: &'n MachineNetwork, host: &TestMachine<'_>, names: &[&'static str]) -> Self {
        let applications = env::var("USHER_APPLICATIONS").expect("this test needs the variables of .ci/environment");
        let pycares = python_package("pycares").display().to_string();
        let (machine, arguments) = (host.name, format!("'{}'", names.join("' '")));
        network.run(&format!(
            r#"machine run {machine} cat /etc/resolv.conf >"$WORK/resolv.conf"
            start() {{
              nsenter --net=/run/netns/{machine} unshare --mount sh -c \
                'mount --bind "$WORK/resolv.conf" /etc/resolv.conf && exec "$@"' sh "${{@:2}}" {arguments} >"$WORK/$1.lookups" &
              echo $! >>"$WORK/lookups.pids"
            }}
            for library in glibc musl go; do start $library "{applications}/lookups-$library"; done
            start c-ares env PYTHONPATH="{pycares}" python3 tests/clients/resolvers/lookups.py"#
        ));
        let lookups = Self { network, names: names.to_vec() };
        lookups.wait_for_progress();
        lookups
    }

    /// Waits until each program has found each name twice more, so once by a lookup that has begun after this call.
    #[track_caller]
    pub(super) fn wait_for_progress(&self) {
        let found = |counts: &LookupCounts, library: &str, name: &str| {
            counts.get(&[library, name, "found"].map(str::to_owned)).copied().unwrap_or(0)
        };
        let before = self.counts();
        eventually("each program finds each name", || {
            let now = self.counts();
            let advances =
                |library| self.names.iter().all(|it| found(&now, library, it) >= found(&before, library, it) + 2);
            LIBRARIES.into_iter().all(advances).ok_or(now)
        });
    }

    /// Ends the programs, once they have shown that they still find all names.
    #[track_caller]
    pub(super) fn finish(self) -> LookupCounts {
        self.wait_for_progress();
        self.network.run(r#"kill $(<"$WORK/lookups.pids"); rm "$WORK/lookups.pids""#);
        self.counts()
    }

    fn counts(&self) -> LookupCounts {
        let mut counts = LookupCounts::new();
        for library in LIBRARIES {
            for line in self.network.run(&format!(r#"cat "$WORK/{library}.lookups" 2>/dev/null || true"#)).lines() {
                let (name, result) = line.split_once(' ').unwrap_or((line, "unfinished"));
                *counts.entry([library, name, result].map(str::to_owned)).or_default() += 1;
            }
        }
        counts
    }
}

/// A lookup of a service may fail while the agent is down. No other may, and none is denied.
#[track_caller]
pub(super) fn assert_no_false_result(counts: &LookupCounts, situation: &str) {
    let is_right = |[_, name, result]: &[String; 3]| result == "found" || result == "failed" && name == SERVICE;
    assert!(counts.keys().all(is_right), "{situation}: {counts:#?}");
}
