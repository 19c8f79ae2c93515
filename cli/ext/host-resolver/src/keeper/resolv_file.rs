//! Keeps the relay in `resolv.conf`, beside the programs that write it.
//!
//! A library may read the file between its writer and the keeper, and miss the second change: c-ares ignores one while it reads,
//! and glibc one with the same size and time. So the file is touched a moment after each change.

use std::{
    fs::{self, File},
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use resolv_conf::ScopedIp;
use usher_platform::host::ResolverSettings;

use super::state::RelayRole;
use crate::{
    detection::{FORWARDER, is_by_network_manager},
    executor::write_file,
    facts::{SAVED_SERVERS, SYSTEMD_RUNTIME},
    former_servers::former_servers,
    hidden_servers, name_server_line, shared_file,
};

const TOUCH_DELAY: Duration = Duration::from_millis(200);

pub(super) struct ResolvFile {
    path: PathBuf,
    /// `None` if the relay is never alone.
    saved: Option<SavedServers>,
    /// Only the first of the failures in a row is logged.
    has_failed: bool,
    is_taken_over: bool,
    /// When the file is to be touched.
    touch_due: Option<Instant>,
}

/// The last name servers, for the time when the file has lost them.
pub(super) struct SavedServers {
    path: PathBuf,
    servers: Vec<ScopedIp>,
}

impl SavedServers {
    fn read(path: PathBuf) -> Self {
        Self { servers: hidden_servers::upstream_servers(&fs::read(&path).unwrap_or_default()), path }
    }

    /// These, or those that the owner of `resolv_conf` has.
    fn former(&self, resolv_conf: &[u8]) -> Vec<ScopedIp> {
        former_servers(resolv_conf, |path| match path {
            SAVED_SERVERS => hidden_servers::listing(&self.servers).into_bytes(),
            _ => fs::read(path).unwrap_or_default(),
        })
    }

    fn update(&mut self, servers: Vec<ScopedIp>) -> io::Result<()> {
        if servers.is_empty() || servers == self.servers {
            return Ok(());
        }
        self.servers = servers;
        let addresses: Vec<String> = self.servers.iter().map(ToString::to_string).collect();
        tracing::info!(target: "agent.keeper", servers = addresses.join(" "), "The name servers have changed");
        write_file(&self.path, hidden_servers::listing(&self.servers).as_bytes())
    }
}

impl ResolvFile {
    pub(super) fn new(path: PathBuf, saved: Option<SavedServers>) -> Self {
        Self { path, saved, has_failed: false, is_taken_over: false, touch_due: None }
    }

    pub(super) fn with_saved_servers(path: PathBuf) -> Self {
        Self::new(path, Some(SavedServers::read(SAVED_SERVERS.into())))
    }

    /// Those in which a change can affect the file.
    pub(super) fn directories(&self) -> Vec<PathBuf> {
        let paths = [self.path.clone()].into_iter().chain(fs::canonicalize(&self.path));
        paths.filter_map(|path| path.parent().map(Path::to_owned)).collect()
    }

    /// Returns the time at which it has to be called again, if there is one.
    pub(super) fn update(&mut self, role: RelayRole, now: Instant) -> Option<Instant> {
        let result = self.try_update(role, now).and_then(|()| self.touch_if_due(now));
        if let (Err(error), false) = (&result, self.has_failed) {
            tracing::error!(target: "agent.keeper", %error, path = %self.path.display(), "Cannot update the name servers");
        }
        self.has_failed = result.is_err();
        self.touch_due.filter(|due| *due > now)
    }

    /// Restores the servers in a copy from which another program writes the file, if there is one.
    pub(super) fn restore_copy(&self, copy: &Path) -> io::Result<()> {
        let former = |content: &[u8]| self.saved.as_ref().map_or_default(|saved| saved.former(content));
        match shared_file::edit(copy, |content| hidden_servers::restore_copy(content, &former(content))) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn touch_if_due(&mut self, now: Instant) -> io::Result<()> {
        if self.touch_due.take_if(|due| *due <= now).is_none() {
            return Ok(());
        }
        File::options().write(true).open(&self.path)?.set_modified(SystemTime::now())
    }

    fn try_update(&mut self, role: RelayRole, now: Instant) -> io::Result<()> {
        let mut content = Vec::new();
        let edited = shared_file::edit(&self.path, |found| {
            content = self.changed(found, role);
            content.clone()
        });
        match edited {
            Ok(Some(_)) => self.touch_due = Some(now + TOUCH_DELAY),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(None) | Err(_) => {}
        }
        let was_taken_over = std::mem::replace(&mut self.is_taken_over, hidden_servers::is_taken_over(&content));
        if self.is_taken_over && !was_taken_over {
            tracing::warn!(target: "agent.keeper", path = %self.path.display(), "Another program has taken the file over");
        }
        match &mut self.saved {
            Some(saved) if !self.is_taken_over => saved.update(hidden_servers::upstream_servers(&content)),
            _ => Ok(()),
        }
    }

    /// The content that the file should have.
    fn changed(&self, found: &[u8], role: RelayRole) -> Vec<u8> {
        // An empty file is about to be written.
        if found.is_empty() || hidden_servers::is_taken_over(found) {
            return found.to_vec();
        }
        // Other owners have a hook or a file that adds the relay's address on loopback.
        let has_no_hook = is_by_network_manager(&String::from_utf8_lossy(found));
        let content = if has_no_hook { with_relay_first(found) } else { found.to_vec() };
        let Some(saved) = &self.saved else { return content };
        let content = hidden_servers::without_obsolete(&content);
        let former = saved.former(&content);
        match role {
            RelayRole::Alone => hidden_servers::hide(&content, &former, way_back()),
            // An administrator may have written the file without the relay.
            RelayRole::First => with_relay_first(&hidden_servers::restore(&content, &former)),
            RelayRole::Unreliable => hidden_servers::restore(&content, &former),
        }
    }
}

/// The quickest command that restores the other name servers.
fn way_back() -> &'static str {
    if Path::new(SYSTEMD_RUNTIME).exists() { "systemctl stop usher-dns-keeper" } else { "usher dns uninstall" }
}

fn with_relay_first(content: &[u8]) -> Vec<u8> {
    let servers = ResolverSettings::parse(&hidden_servers::reveal(content)).servers;
    if servers.first().is_some_and(IpAddr::is_loopback) {
        content.to_vec()
    } else {
        name_server_line::add(content, FORWARDER)
    }
}

#[cfg(test)]
mod tests {
    use super::{RelayRole::*, *};

    const MANAGED: &str = "# Generated by NetworkManager\nnameserver 192.0.2.1\n";

    /// The name servers for applications, and those for the relay.
    fn servers_after(file: &mut ResolvFile, role: RelayRole) -> String {
        file.try_update(role, Instant::now()).unwrap();
        let content = fs::read(&file.path).unwrap();
        let upstream = hidden_servers::listing(&hidden_servers::upstream_servers(&content)).replace("nameserver", "");
        format!("{:?}{}", ResolverSettings::parse(&content).servers, upstream.replace('\n', ""))
    }

    #[test]
    fn the_relay_follows_each_writer() {
        let directory = tempfile::tempdir().unwrap();
        let (path, saved) = (directory.path().join("resolv.conf"), directory.path().join("keeper/saved"));
        let start = || ResolvFile::new(path.clone(), Some(SavedServers::read(saved.clone())));
        let table = [
            (Some(MANAGED), Alone, "[169.254.86.53] 192.0.2.1"),
            (None, Unreliable, "[127.0.0.1, 192.0.2.1] 192.0.2.1"),
            (None, Alone, "[169.254.86.53] 192.0.2.1"),
            (Some("nameserver 192.0.2.2"), Alone, "[169.254.86.53] 192.0.2.2"),
            (None, First, "[127.0.0.1, 192.0.2.2] 192.0.2.2"),
            (Some("nameserver 192.0.2.2"), First, "[127.0.0.1, 192.0.2.2] 192.0.2.2"),
            (Some(""), Alone, "[]"),
            (
                Some("# generated by tailscale\nnameserver 100.100.100.100\n"),
                Alone,
                "[100.100.100.100] 100.100.100.100",
            ),
            (Some("# generated by resolvconf(8)\n"), Alone, "[169.254.86.53]"),
            (Some("nameserver 169.254.86.53\n"), Alone, "[169.254.86.53] 192.0.2.2"),
            (Some("nameserver 169.254.86.53\n"), Unreliable, "[192.0.2.2] 192.0.2.2"),
            (Some("nameserver 127.0.0.1\n"), Alone, "[169.254.86.53]"),
            (None, Unreliable, "[127.0.0.1, 192.0.2.2] 192.0.2.2"),
        ];
        for (written, role, expected) in table {
            written.iter().for_each(|content| fs::write(&path, content).unwrap());
            for _again in 0..2 {
                assert_eq!(servers_after(&mut start(), role), expected, "{written:?}");
            }
        }
    }

    #[test]
    fn a_script_that_edits_the_lines_of_servers_has_its_effect() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("resolv.conf");
        let mut file = ResolvFile::new(path.clone(), Some(SavedServers::read(directory.path().join("saved"))));
        fs::write(&path, "search corp\nnameserver 192.0.2.1\n").unwrap();
        let mut after = |edit: fn(String) -> String| {
            file.try_update(Alone, Instant::now()).unwrap();
            fs::write(&path, edit(fs::read_to_string(&path).unwrap())).unwrap();
            file.try_update(Alone, Instant::now()).unwrap();
            (servers_after(&mut file, Alone), fs::read_to_string(&path).unwrap().lines().count())
        };
        for _again in 0..2 {
            assert_eq!(
                after(|text| text + "nameserver 192.0.2.2\n"),
                ("[169.254.86.53] 192.0.2.1 192.0.2.2".into(), 5)
            );
        }
        assert_eq!(after(|text| text.replace("169.254.86.53", "192.0.2.3")), ("[169.254.86.53] 192.0.2.3".into(), 4));
    }

    #[test]
    fn a_copy_gets_the_saved_servers_only_if_it_has_the_relay_alone() {
        let directory = tempfile::tempdir().unwrap();
        let [copy, saved] = ["copy", "saved"].map(|name| directory.path().join(name));
        fs::write(&saved, "nameserver 192.0.2.1\n").unwrap();
        let file = ResolvFile::new(PathBuf::new(), Some(SavedServers::read(saved)));
        file.restore_copy(&copy).unwrap();
        for (server, expected) in [("169.254.86.53", "192.0.2.1"), ("127.0.0.1", "127.0.0.1")] {
            fs::write(&copy, format!("nameserver {server}\n")).unwrap();
            file.restore_copy(&copy).unwrap();
            assert_eq!(fs::read_to_string(&copy).unwrap(), format!("nameserver {expected}\n"));
        }
    }

    #[test]
    fn the_file_is_touched_once_after_a_change() {
        let path = tempfile::NamedTempFile::new().unwrap();
        fs::write(&path, MANAGED).unwrap();
        let (mut file, start) = (ResolvFile::new(path.path().into(), None), Instant::now());
        let due = file.update(Unreliable, start).unwrap();
        for (now, next, is_touched) in [(start, Some(due), false), (due, None, true), (due + TOUCH_DELAY, None, false)]
        {
            path.as_file().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            assert_eq!(file.update(Unreliable, now), next);
            assert_eq!(fs::metadata(&path).unwrap().modified().unwrap() != SystemTime::UNIX_EPOCH, is_touched);
        }
    }

    #[test]
    fn a_first_relay_is_added_only_to_network_managers_remote_servers() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let mut file = ResolvFile::new(path.to_path_buf(), None);
        for (content, expected) in [
            (MANAGED, "[127.0.0.1, 192.0.2.1] 192.0.2.1"),
            ("# Generated by NetworkManager\nnameserver 127.0.0.53\n", "[127.0.0.53] 127.0.0.53"),
            ("nameserver 192.0.2.1\n", "[192.0.2.1] 192.0.2.1"),
        ] {
            fs::write(&path, content).unwrap();
            for _again in 0..2 {
                assert_eq!(servers_after(&mut file, Unreliable), expected);
            }
        }
    }
}
