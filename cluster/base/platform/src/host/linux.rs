//! Accounts and statistics on Linux, from files: a statically linked program cannot load the C library's other sources.

use std::fs;

use super::usage::ProcessUsage;

pub fn user_id(name: &str) -> Option<u32> {
    account_id(&fs::read_to_string("/etc/passwd").ok()?, name)
}

pub fn group_id(name: &str) -> Option<u32> {
    account_id(&fs::read_to_string("/etc/group").ok()?, name)
}

/// The ID in the line `name:password:id:…` of an account.
fn account_id(accounts: &str, name: &str) -> Option<u32> {
    accounts.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next()? == name).then(|| fields.nth(1)?.parse().ok())?
    })
}

pub fn process_usage() -> ProcessUsage {
    let read = |name: &str| fs::read_to_string(format!("/proc/{name}")).unwrap_or_default();
    let usage =
        parse_usage(&read("self/stat"), &read("self/status"), &read("stat"), rustix::param::clock_ticks_per_second());
    ProcessUsage { open_files: fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64), ..usage }
}

/// Parses `/proc/self/stat`, `/proc/self/status` and `/proc/stat` (proc(5)).
fn parse_usage(own: &str, status: &str, host: &str, ticks_per_second: u64) -> ProcessUsage {
    // The program's name may contain spaces and parentheses. The first field after it has the number 3.
    let seconds = |number: usize| {
        let ticks: f64 = own.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse().ok()?;
        Some(ticks / ticks_per_second as f64)
    };
    let size = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        Some(line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok()?.saturating_mul(1024))
    };
    let booted = host.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse::<f64>().ok());
    ProcessUsage {
        processor_time: seconds(14).zip(seconds(15)).map(|(user, kernel)| user + kernel),
        started: booted.zip(seconds(22)).map(|(booted, after)| booted + after),
        open_files: None,
        virtual_memory: size("VmSize"),
        resident_memory: size("VmRSS"),
        private_memory: size("RssAnon"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_of_a_process() {
        let own = "7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 9 0 3000 4096000 250 18446744073709551615 1";
        let status = "Name:\tx\nVmSize:\t 4000 kB\nVmRSS:\t   2048 kB\nRssAnon:\t 1024 kB\n";
        let expected = ProcessUsage {
            processor_time: Some(2.0),
            started: Some(1030.0),
            open_files: None,
            virtual_memory: Some(4_096_000),
            resident_memory: Some(2_097_152),
            private_memory: Some(1_048_576),
        };
        assert_eq!(parse_usage(own, status, "cpu 1 2\nbtime 1000\n", 100), expected);
        assert_eq!(parse_usage("", "", "", 100), ProcessUsage::default());
    }

    #[test]
    fn accounts_are_found_by_their_whole_name() {
        let accounts = "root:x:0:0:root:/root:/bin/sh\nusher:x:998:997::/:/bin/false\n";
        assert_eq!(["usher", "ush", "x"].map(|name| account_id(accounts, name)), [Some(998), None, None]);
    }
}
