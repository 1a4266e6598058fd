//! The election flags that `biglock node` and `biglock demo` share.

use std::time::Duration;

use biglock::Config;

/// Options that are not set keep their defaults.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
#[command(next_help_heading = "Elections")]
pub struct ElectionOptions {
    /// The minimum election timeout: how long a node waits for a leader before it starts an
    /// election, in milliseconds [default: 150]
    #[arg(long, value_name = "MS")]
    pub election_timeout_min_ms: Option<u64>,
    /// The maximum election timeout, in milliseconds; a wider range makes split votes rarer
    /// [default: 300]
    #[arg(long, value_name = "MS")]
    pub election_timeout_max_ms: Option<u64>,
    /// The heartbeat interval, in milliseconds; at most half of the minimum election timeout
    /// [default: 30]
    #[arg(long, value_name = "MS")]
    pub heartbeat_ms: Option<u64>,
    /// Whether a node asks for pre-votes before it increments its term [default: true]
    #[arg(long, value_name = "BOOL")]
    pub pre_vote: Option<bool>,
    /// Whether a leader steps down if it has no contact with a majority [default: true]
    #[arg(long, value_name = "BOOL")]
    pub check_quorum: Option<bool>,
    /// Whether the followers of a failed leader start elections in a fixed order; false gives the
    /// random timeouts of the Raft paper [default: true]
    #[arg(long, value_name = "BOOL")]
    pub ordered_succession: Option<bool>,
    /// The leader lease: how long after an acknowledged heartbeat the leader serves reads without
    /// contacting the followers, in milliseconds; at most 90 % of the minimum election timeout. Set
    /// it on every node. Reads may be stale if clocks run at different speeds, or a virtual machine
    /// is paused [default: 0, no lease]
    #[arg(long, value_name = "MS")]
    pub lease_ms: Option<u64>,
}

impl ElectionOptions {
    /// Fills each unset option with its value from `other`.
    pub fn or(self, other: ElectionOptions) -> ElectionOptions {
        ElectionOptions {
            election_timeout_min_ms: self
                .election_timeout_min_ms
                .or(other.election_timeout_min_ms),
            election_timeout_max_ms: self
                .election_timeout_max_ms
                .or(other.election_timeout_max_ms),
            heartbeat_ms: self.heartbeat_ms.or(other.heartbeat_ms),
            pre_vote: self.pre_vote.or(other.pre_vote),
            check_quorum: self.check_quorum.or(other.check_quorum),
            ordered_succession: self.ordered_succession.or(other.ordered_succession),
            lease_ms: self.lease_ms.or(other.lease_ms),
        }
    }

    /// Copies the options that are set to `config`.
    pub fn apply(self, config: &mut Config) {
        let millis = |value: Option<u64>, field: &mut Duration| {
            if let Some(ms) = value {
                *field = Duration::from_millis(ms);
            }
        };
        millis(
            self.election_timeout_min_ms,
            &mut config.election_timeout_min,
        );
        millis(
            self.election_timeout_max_ms,
            &mut config.election_timeout_max,
        );
        millis(self.heartbeat_ms, &mut config.heartbeat_interval);
        config.pre_vote = self.pre_vote.unwrap_or(config.pre_vote);
        config.check_quorum = self.check_quorum.unwrap_or(config.check_quorum);
        config.ordered_succession = self.ordered_succession.unwrap_or(config.ordered_succession);
        if let Some(ms) = self.lease_ms {
            config.lease = (ms > 0).then(|| Duration::from_millis(ms));
        }
    }

    /// Formats the options that are set as command-line flags for `biglock node`.
    pub fn flags(self) -> Vec<String> {
        let number = |name: &str, value: Option<u64>| value.map(|v| format!("--{name}={v}"));
        let switch = |name: &str, value: Option<bool>| value.map(|v| format!("--{name}={v}"));
        [
            number("election-timeout-min-ms", self.election_timeout_min_ms),
            number("election-timeout-max-ms", self.election_timeout_max_ms),
            number("heartbeat-ms", self.heartbeat_ms),
            switch("pre-vote", self.pre_vote),
            switch("check-quorum", self.check_quorum),
            switch("ordered-succession", self.ordered_succession),
            number("lease-ms", self.lease_ms),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_and_the_succession_reach_the_configuration() {
        let applied = |options: ElectionOptions| {
            let mut config = Config::new(1, [1]);
            options.apply(&mut config);
            (config.lease, config.ordered_succession)
        };
        let (mut file, mut flags) = (ElectionOptions::default(), ElectionOptions::default());
        assert_eq!(applied(flags.or(file)), (None, true));
        (file.lease_ms, file.ordered_succession) = (Some(100), Some(false));
        let lease = Some(Duration::from_millis(100));
        assert_eq!(applied(flags.or(file)), (lease, false));
        assert_eq!(
            file.flags(),
            ["--ordered-succession=false", "--lease-ms=100"]
        );
        (flags.lease_ms, flags.ordered_succession) = (Some(0), Some(true));
        assert_eq!(applied(flags.or(file)), (None, true));
    }
}
