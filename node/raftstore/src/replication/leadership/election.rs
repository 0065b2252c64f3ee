//! Election timers: when a follower that no longer hears its leader asks for votes.
//!
//! A leader serves reads for [`raft.lease`](node_policy::config::Raft::lease) after it sent the heartbeats that a quorum answered. A voter
//! gives no vote for `raft.election_min` after it heard the leader, which openraft checks. A leader keeps its lease at half of every
//! member's `raft.election_min` or less (`cluster::promises`). Any majority of votes shares a voter with any majority that answered
//! heartbeats, and that voter got the heartbeat after it was sent. So the old leader's lease has expired before another can lead, unless
//! one clock runs at less than half the speed of the other.
//!
//! | what the follower knows | when it asks for votes, after it last heard the leader |
//! |---|---|
//! | nothing | `raft.election_max`, and a random time between `raft.election_min` and `raft.election_max` |
//! | the leader's address refuses connections: its process has ended | `raft.election_min`, one follower after the other |
//!
//! Followers may have last heard the leader at different times, so their turns can coincide. Of two pre-votes that cross, that of the
//! lower member id then succeeds, unless its log is shorter. A follower that receives one just before its own turn postpones that.
//!
//! A follower whose clock is wrong takes the last turn. It must still campaign, because it may be the only one with the
//! longest log.
//!
//! A connection that breaks says nothing about the process. A follower that is wrong about it does no harm: it first asks whether
//! it would get the votes (pre-vote), and voters that hear the leader refuse.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use net::rt::Instant;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;

use crate::replication::{
    adapter::types::Types,
    group::{Group, Leader, timing::Timeouts},
};

/// What a follower knows about its leader. `rank` is its place among the followers that ask for votes one after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaderKnowledge {
    /// There is a leader, as far as this node knows.
    Known,
    /// The leader's process has ended since it was last heard.
    Ended { rank: u32 },
    /// An election is under way, or has failed.
    Election,
    /// This node has just started, and has heard no leader yet.
    NeverHeard { rank: u32 },
}

/// The election timer of one group on a node that doesn't lead it.
#[derive(Debug)]
pub(crate) struct ElectionTimer {
    timeouts: Timeouts,
    timeout: Duration,
    last_attempt: Option<Instant>,
    /// How many times in a row this node asked for votes again.
    retries: u32,
    /// When to check it again, if that is before the next heartbeat.
    pub(crate) due: Option<Instant>,
}

impl ElectionTimer {
    pub(crate) fn new(timeouts: Timeouts) -> Self {
        Self {
            timeouts,
            timeout: timeouts.random(),
            last_attempt: None,
            retries: 0,
            due: None,
        }
    }

    /// When to ask for votes next.
    fn next_attempt(&self, leader: LeaderKnowledge, last_heard: Instant) -> Instant {
        let Timeouts {
            lease,
            silence,
            stagger,
        } = self.timeouts;
        // Voters may have heard the leader a little later than this node.
        let in_turn = |rank: u32| stagger / 4 + stagger * rank;
        let (first, is_urgent) = match leader {
            LeaderKnowledge::Known => (silence + self.timeout, false),
            LeaderKnowledge::Election => (self.timeout, false),
            LeaderKnowledge::Ended { rank } => (lease + in_turn(rank), true),
            LeaderKnowledge::NeverHeard { rank } => (in_turn(rank), true),
        };
        let first = last_heard + first;
        let Some(last_attempt) = self.last_attempt.filter(|at| *at > last_heard) else {
            return first;
        };
        let pause = if is_urgent {
            // The others may be about to agree. If they are down, they don't get requests all the time.
            (stagger * (1 << self.retries.min(8))).min(self.timeout)
        } else {
            self.timeout
        };
        first.max(last_attempt + pause)
    }

    /// When all other followers of so many voters have had their first turn to replace the leader.
    fn last_turn(&self, leader: LeaderKnowledge, last_heard: Instant, voters: usize) -> Instant {
        let rank = voters.saturating_sub(1) as u32;
        match leader {
            LeaderKnowledge::Known => last_heard + self.timeouts.silence * 2,
            LeaderKnowledge::Ended { .. } => self.next_attempt(LeaderKnowledge::Ended { rank }, last_heard),
            LeaderKnowledge::Election | LeaderKnowledge::NeverHeard { .. } => last_heard,
        }
    }

    /// Asks for votes if it is time to, and sets when to check again.
    pub(crate) fn check(&mut self, group: &Group, now: Instant, next_heartbeat: Instant) {
        self.due = None;
        let last_heard = group.last_heard.get();
        if last_heard.is_some_and(|heard| heard + self.timeouts.lease > next_heartbeat) {
            self.retries = 0;
            return;
        }
        let Some((leader, last_heard)) = group.leader_knowledge(last_heard) else {
            return;
        };
        let mut turn = self.next_attempt(leader, last_heard);
        if group.campaigns_last.load(Ordering::Relaxed) {
            turn = turn.max(self.last_turn(leader, last_heard, group.voters().len()));
        }
        let mut next_attempt = group.yields_until.get().map_or(turn, |until| until.max(turn));
        if next_attempt <= now {
            if !group.ask_for_votes() {
                // It is checked again with the next heartbeat.
                return;
            }
            group.pre_votes_until.note(now + self.timeouts.stagger / 4);
            self.retries = if self.last_attempt.is_some_and(|at| at > last_heard) {
                self.retries.saturating_add(1)
            } else {
                0
            };
            self.last_attempt = Some(now);
            self.timeout = self.timeouts.random();
            next_attempt = self.next_attempt(leader, last_heard);
        }
        self.due = Some(next_attempt).filter(|due| *due < next_heartbeat);
    }
}

impl Group {
    /// What this node knows of the leader, and since when. `None`: it is no voter.
    fn leader_knowledge(&self, last_heard: Option<Instant>) -> Option<(LeaderKnowledge, Instant)> {
        let leader = match self.leader() {
            Leader::Other { node } => Some(node),
            Leader::ThisNode | Leader::Unknown => None,
        };
        let voters = self.voters_in_turn();
        let place = voters.iter().position(|node| *node == self.member_id);
        let place = place.or_else(|| self.is_committed_voter().then_some(voters.len()))?;
        let rank = voters[..place].iter().filter(|node| Some(**node) != leader).count() as u32;
        let is_candidate = self.raft.metrics().borrow_watched().state == ServerState::Candidate;
        Some(match (leader, last_heard) {
            // Others may have voted for it, and their answers wait for their disks.
            (_, None) if is_candidate => (LeaderKnowledge::Election, self.votes_from),
            (_, None) => (LeaderKnowledge::NeverHeard { rank }, self.votes_from),
            (None, Some(heard)) => (LeaderKnowledge::Election, heard),
            (Some(leader), Some(heard)) => match self.transport.refused_at(leader) {
                Some(refused) if refused > heard => (LeaderKnowledge::Ended { rank }, heard),
                _ => (LeaderKnowledge::Known, heard),
            },
        })
    }

    /// Whether this node is a voter of the last committed membership. It must campaign until its removal is committed: if only it
    /// holds that entry, it has the longest log, and no other voter can win an election.
    fn is_committed_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.committed_membership_config.membership().voter_ids();
        voters.any(|voter| voter == self.member_id)
    }

    /// Starts a pre-vote, and an election if that succeeds. `false`: the group's queue is full, this node gives no votes yet, or its disk
    /// hangs, so that it could not store its own.
    fn ask_for_votes(&self) -> bool {
        Instant::now() >= self.votes_from
            && self.machine.journal.stalled_for() < self.timeouts.lease
            && self.is_triggered(self.raft.trigger().elect(true).now_or_never())
    }

    /// Whether openraft has taken an order. `None`: its queue is full.
    pub(super) fn is_triggered(&self, order: Option<Result<(), Fatal<Types>>>) -> bool {
        match order {
            Some(Ok(())) => true,
            Some(Err(error)) => {
                self.failed(error);
                false
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::group::timing::LatestInstant;
    use node_policy::config;

    fn timer() -> ElectionTimer {
        ElectionTimer::new(Timeouts::new(&config::Raft::default()))
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_follower_waits_longer_for_a_silent_leader_than_for_one_that_has_ended() {
        let timer = timer();
        let last_heard = Instant::now();
        let wait = |leader| timer.next_attempt(leader, last_heard) - last_heard;
        let silent = wait(LeaderKnowledge::Known);
        assert!(silent >= ms(2500) && silent < ms(3000), "{silent:?}");
        assert_eq!(wait(LeaderKnowledge::Ended { rank: 0 }), ms(1025));
        assert_eq!(wait(LeaderKnowledge::Ended { rank: 1 }), ms(1125));
        assert_eq!(wait(LeaderKnowledge::NeverHeard { rank: 1 }), ms(125));
        let last = |leader| timer.last_turn(leader, last_heard, 3) - last_heard;
        assert_eq!(last(LeaderKnowledge::Known), ms(3000));
        assert_eq!(last(LeaderKnowledge::Ended { rank: 0 }), ms(1225));
        let split = wait(LeaderKnowledge::Election);
        assert!(split >= ms(1000) && split < ms(1500), "{split:?}");
    }

    #[test]
    fn a_refused_candidate_backs_off() {
        let mut timer = timer();
        let last_heard = Instant::now();
        let mut pauses = Vec::new();
        for retries in 0..6 {
            let at = last_heard + ms(1025);
            (timer.retries, timer.last_attempt) = (retries, Some(at));
            pauses.push(timer.next_attempt(LeaderKnowledge::Ended { rank: 0 }, last_heard) - at);
        }
        assert_eq!(pauses[..4], [ms(100), ms(200), ms(400), ms(800)]);
        assert_eq!(pauses[5], timer.timeout);
        // A leader that was heard since resets the pauses.
        let last_heard = last_heard + ms(2000);
        assert_eq!(
            timer.next_attempt(LeaderKnowledge::Ended { rank: 0 }, last_heard),
            last_heard + ms(1025)
        );
    }

    #[test]
    fn last_heard_never_goes_back() {
        let last = LatestInstant::new();
        assert_eq!(last.get(), None);
        let now = Instant::now();
        last.note(now + ms(5));
        last.note(now);
        let last_heard = last.get().expect("it was heard");
        assert!(last_heard >= now + ms(4) && last_heard <= now + ms(5));
    }
}
