//! Sends metrics to StatsD every ten seconds, over UDP, or over TCP to statsite.
//!
//! A timer is a single line: its mean, with the number of values expressed as the sampling rate.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tokio::{io::AsyncWriteExt, net::UdpSocket, time::timeout};
use usher_platform::net::{
    connect_first, receive_datagram,
    resolver::{ResolveError, resolve_with_port},
};

use super::MetricsSummary;

/// Interval between transmissions: one interval of the series.
pub const SEND_INTERVAL: Duration = Duration::from_secs(super::series::INTERVAL_SECONDS);
/// Size of a datagram in bytes that passes through any network.
const MAX_DATAGRAM_SIZE: usize = 1400;

/// Time to wait for the ICMP error of a closed port, before the next address of a name is ruled out.
const REFUSAL_TIME: Duration = Duration::from_millis(100);
/// Timeout for sending over TCP.
const TCP_TIMEOUT: Duration = Duration::from_secs(3);

/// The destinations of metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetricsSinks {
    /// `host:port` of a StatsD server.
    pub statsd: Option<String>,
    /// `host:port` of a statsite server.
    pub statsite: Option<String>,
    /// `host:port` of a DogStatsD server, which supports tags.
    pub dogstatsd: Option<String>,
    /// Tags for DogStatsD, such as `region:eu`.
    pub tags: Vec<String>,
    /// Host name, which keeps the gauges of hosts apart; empty for none.
    pub host: String,
}

/// Encoding of labels.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LabelStyle {
    /// As part of the name.
    Plain,
    Tags,
}

impl MetricsSinks {
    /// Whether there is no destination.
    pub fn is_empty(&self) -> bool {
        self.statsd.is_none() && self.statsite.is_none() && self.dogstatsd.is_none()
    }

    /// Sends the metrics to all destinations. Failures are logged; nothing is sent again.
    pub async fn send_summary(&self, summary: &MetricsSummary) {
        let failed = |address: &str, error: io::Error| {
            tracing::warn!(target: "agent", address, %error, "cannot send metrics");
        };
        for (address, style) in [(&self.statsd, LabelStyle::Plain), (&self.dogstatsd, LabelStyle::Tags)] {
            let Some(address) = address else { continue };
            if let Err(error) = send_datagrams(address, &datagrams(self.lines(summary, style))).await {
                failed(address, error);
            }
        }
        if let Some(address) = &self.statsite
            && let Err(error) = send_over_tcp(address, self.lines(summary, LabelStyle::Plain)).await
        {
            failed(address, error);
        }
    }

    fn lines(&self, summary: &MetricsSummary, style: LabelStyle) -> Vec<String> {
        let line = |name: &str, value: f64, kind: &str, labels: &BTreeMap<String, String>, is_gauge: bool| {
            let mut name = clean(name);
            if style == LabelStyle::Plain {
                if is_gauge && !self.host.is_empty() {
                    let (prefix, rest) = name.split_once('.').unwrap_or((&name, ""));
                    name = format!("{prefix}.{}.{rest}", clean(&self.host));
                }
                labels.values().for_each(|value| name = format!("{name}.{}", clean(value)));
                return format!("{name}:{value}|{kind}");
            }
            let host = (!self.host.is_empty()).then(|| format!("host:{}", self.host));
            let labels = labels.iter().map(|(key, value)| format!("{key}:{value}"));
            let tags: Vec<String> = host.into_iter().chain(self.tags.iter().cloned()).chain(labels).collect();
            let tags = if tags.is_empty() { String::new() } else { format!("|#{}", tags.join(",")) };
            format!("{name}:{value}|{kind}{tags}")
        };
        let gauges = summary.gauges.iter().filter(|it| it.value.is_finite());
        let gauges = gauges.map(|it| line(&it.name, it.value, "g", &it.labels, true));
        let counters = summary.counters.iter().map(|it| line(&it.name, it.sum, "c", &it.labels, false));
        let samples = summary.samples.iter().map(|it| {
            let rate = if it.count > 1 { format!("|@{}", 1.0 / it.count as f64) } else { String::new() };
            line(&it.name, it.mean, &format!("ms{rate}"), &it.labels, false)
        });
        gauges.chain(counters).chain(samples).collect()
    }
}

/// Replaces the characters that separate names, values and lines.
fn clean(text: &str) -> String {
    text.replace([':', ' ', '|', '@', '\n'], "_")
}

/// Packs lines into as few datagrams as their order allows.
fn datagrams(lines: Vec<String>) -> Vec<String> {
    let mut datagrams: Vec<String> = Vec::new();
    for line in lines {
        match datagrams.last_mut().filter(|last| last.len() + 1 + line.len() <= MAX_DATAGRAM_SIZE) {
            Some(last) => {
                last.push('\n');
                last.push_str(&line);
            }
            None => datagrams.push(line),
        }
    }
    datagrams
}

/// Sends to the first address of the name that does not refuse. The last one's refusal is not awaited.
async fn send_datagrams(address: &str, datagrams: &[String]) -> io::Result<()> {
    let targets = timeout(SEND_INTERVAL, resolve_with_port(address)).await??;
    let (last, others) = targets.split_last().ok_or(ResolveError::Unknown)?;
    for target in others {
        let attempt = async {
            let socket = socket_for(*target).await?;
            socket.connect(target).await?;
            for datagram in datagrams {
                socket.send(datagram.as_bytes()).await?;
            }
            timeout(REFUSAL_TIME, receive_datagram(&socket, &mut [0])).await.unwrap_or(Ok(0))
        };
        match attempt.await {
            Ok(_) => return Ok(()),
            Err(error) => {
                tracing::debug!(target: "agent", %target, %error, "cannot send metrics, trying the next address")
            }
        }
    }
    let socket = socket_for(*last).await?;
    for datagram in datagrams {
        socket.send_to(datagram.as_bytes(), last).await?;
    }
    Ok(())
}

async fn socket_for(target: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    UdpSocket::bind((any, 0)).await
}

async fn send_over_tcp(address: &str, mut lines: Vec<String>) -> io::Result<()> {
    lines.push(String::new());
    let targets = timeout(SEND_INTERVAL, resolve_with_port(address)).await??;
    let sent = async {
        let mut stream = connect_first(&targets, TCP_TIMEOUT).await?;
        stream.write_all(lines.join("\n").as_bytes()).await?;
        stream.shutdown().await
    };
    timeout(TCP_TIMEOUT, sent).await?
}

#[cfg(test)]
mod tests {
    use metrics::{CounterFn, GaugeFn, HistogramFn, Key, Label};

    use super::*;
    use crate::metrics::series::{SeriesRegistry, interval_at};

    #[test]
    fn lines_are_statsds() {
        let registry = SeriesRegistry::default();
        registry.gauge(&Key::from_name("consul.raft.peers")).unwrap().set(3.0);
        registry.gauge(&Key::from_name("consul.nothing")).unwrap().set(f64::NAN);
        registry.counter(&Key::from_name("consul.kvs: x")).unwrap().increment(5);
        let labels = vec![Label::new("method", "GET")];
        let sample = registry.sample(&Key::from_parts("consul.api.http", labels)).unwrap();
        [1.0, 3.0].into_iter().for_each(|value| HistogramFn::record(&*sample, value));
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        let lines = |sinks: &MetricsSinks, style| {
            // The interval may have ended since.
            let shown = [1, 2].map(|more| registry.snapshot(interval_at(now) + more));
            let (interval, gauges, counters, samples) = shown.into_iter().find(|it| it.2.len() == 1).unwrap();
            let timestamp = super::super::timestamp(interval);
            sinks.lines(&MetricsSummary { timestamp, gauges, points: Vec::new(), counters, samples }, style)
        };
        let sinks = MetricsSinks { host: "h 1".into(), tags: vec!["region:eu".into()], ..MetricsSinks::default() };
        let plain = ["consul.h_1.raft.peers:3|g", "consul.kvs__x:5|c", "consul.api.http.GET:2|ms|@0.5"];
        assert_eq!(lines(&sinks, LabelStyle::Plain), plain);
        let tagged = [
            "consul.raft.peers:3|g|#host:h 1,region:eu",
            "consul.kvs__x:5|c|#host:h 1,region:eu",
            "consul.api.http:2|ms|@0.5|#host:h 1,region:eu,method:GET",
        ];
        assert_eq!(lines(&sinks, LabelStyle::Tags), tagged);
    }

    #[test]
    fn datagrams_are_as_full_as_they_may_be() {
        let sizes = |lines: &[usize]| -> Vec<usize> {
            datagrams(lines.iter().map(|length| "x".repeat(*length)).collect()).iter().map(String::len).collect()
        };
        assert_eq!(sizes(&[700, 699, 1, 2000]), [1400, 1, 2000]);
    }
}
