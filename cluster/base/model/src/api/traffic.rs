//! Traffic rules, and their wording in commands, explanations and the UI.

use std::fmt;

api_types! {
    /// A rule of `/v1/catalog/traffic`.
    pub struct TrafficRuleView {
        /// The name of a service, or a pattern.
        service: String,
        shares: Vec<TrafficShareView>,
        /// Maximum number of addresses in an answer; 0 for no limit.
        addresses: u16,
        until: Option<String>,
    }

    pub struct TrafficShareView {
        tag: String,
        percent: u8,
    }

    /// The effect of a rule on one service at this moment.
    pub struct ServiceTraffic {
        service: String,
        rule: TrafficRuleView,
        /// Empty for a rule without shares.
        groups: Vec<TrafficGroupView>,
    }

    pub struct TrafficGroupView {
        /// Empty for the instances that have none of the rule's tags.
        tag: String,
        /// The number of its instances in service.
        instances: usize,
        percent: f64,
    }
}

impl TrafficRuleView {
    /// The limit with which a service has none, although its prefix has one. No answer has room for so many.
    pub const ALL_ADDRESSES: u16 = u16::MAX;
}

/// As the arguments of the command: `v2=10 -addresses=1`.
impl fmt::Display for TrafficRuleView {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shares = self.shares.iter().map(|share| format!("{}={}", share.tag.escape_debug(), share.percent));
        let addresses = match self.addresses {
            0 => None,
            Self::ALL_ADDRESSES => Some("-addresses=0".to_owned()),
            limit => Some(format!("-addresses={limit}")),
        };
        out.write_str(&shares.chain(addresses).collect::<Vec<_>>().join(" "))
    }
}

/// The rule and the resulting shares, without the name of the service.
impl fmt::Display for ServiceTraffic {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "traffic rule {:?} ({})", self.rule.service, self.rule)?;
        if let Some(until) = &self.rule.until {
            write!(out, " until {until}")?;
        }
        for (at, TrafficGroupView { tag, instances, percent }) in self.groups.iter().enumerate() {
            let separator = if at == 0 { ':' } else { ',' };
            let group = if tag.is_empty() { "the others" } else { tag }.escape_debug();
            write!(out, "{separator} {percent:.0} % to {group} ({instances} in service)")?;
        }
        Ok(())
    }
}
