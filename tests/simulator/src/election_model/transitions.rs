//! The transitions of the model. Each function is one rule of the election, the journal, the dispatcher or the worker.

use super::bounds::{Bounds, Mutation};
use super::journal::{Entry, RaftVote, Record, Submit};
use super::state::{Ack, Message, NODES, Role, State};

/// A transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// A node wrongly suspects the dispatcher, because of a pause or lost heartbeats.
    FalseSuspicion(u8),
    /// The first node starts an election, after the second one confirmed its suspicion.
    Stand(u8, u8),
    /// A node receives a message.
    Hear(u8, Message),
    /// A leader syncs its journal.
    Sync(u8),
    /// The dispatcher accepts a submit and proposes it.
    Submit(u8),
    /// A node proposes a batch that is left over from its earlier term.
    Propose(u8),
    /// A dispatcher learns that its journal has lost the leadership, with or without a batch left over.
    LearnOfDeposition(u8, bool),
    /// A dispatcher hears no majority and resigns, with or without a batch left over.
    Resign(u8, bool),
    /// A leader that resigned hears a majority again.
    PromoteAgain(u8),
    /// A node crashes and restarts with this number of entries.
    CrashAndStart(u8, u8),
}

/// Adds all transitions that are possible in `state`, including some that change nothing.
pub(super) fn possible(state: &State, bounds: &Bounds, mutation: Option<Mutation>, found: &mut Vec<Action>) {
    for n in 0..NODES {
        let node = state.node(n);
        if state.candidacies < bounds.candidacies {
            let yes = (0..NODES).filter(|by| *by != n && may_stand(state, n, *by, mutation));
            found.extend(yes.map(|by| Action::Stand(n, by)).take(1));
        }
        if state.faults.suspicions < bounds.suspicions && !state.believes_dead(n) {
            found.push(Action::FalseSuspicion(n));
        }
        if node.synced < node.journal.len() && (node.leads() || mutation == Some(Mutation::SyncSkipped)) {
            found.push(Action::Sync(n));
        }
        dispatcher_actions(state, bounds, n, found);
        if state.faults.crashes < bounds.crashes {
            found.extend((node.synced..=node.journal.len()).map(|kept| Action::CrashAndStart(n, kept)));
        }
        let heard = state.messages.iter().filter(|messages| is_for(n, messages, bounds));
        found.extend(heard.map(|messages| Action::Hear(n, *messages)));
    }
}

/// Adds the transitions of a current or former dispatcher.
fn dispatcher_actions(state: &State, bounds: &Bounds, n: u8, found: &mut Vec<Action>) {
    let node = state.node(n);
    let (acts, leads) = (node.acting > 0, node.leads());
    let (has_room, may_submit) = (!node.journal.is_full(), state.submits < bounds.submits);
    if acts && leads && has_room && may_submit {
        found.push(Action::Submit(n));
    }
    if node.queued.is_some() && leads && has_room {
        found.push(Action::Propose(n));
    }
    if !acts && leads && has_room && !node.is_promoting() {
        found.push(Action::PromoteAgain(n));
    }
    let with_or_without = [false, true].into_iter().take(if may_submit && node.queued.is_none() { 2 } else { 1 });
    if acts && !leads {
        found.extend(with_or_without.map(|batch| Action::LearnOfDeposition(n, batch)));
    } else if acts && state.faults.resignations < bounds.resignations {
        found.extend(with_or_without.map(|batch| Action::Resign(n, batch)));
    }
}

/// Returns whether `by` confirms that `n` may start an election. Question, answer and election are one step, since a
/// late election is one whose vote requests arrive late.
fn may_stand(state: &State, n: u8, by: u8, mutation: Option<Mutation>) -> bool {
    let (me, other) = (state.node(n), state.node(by));
    if me.leads() || me.acting > 0 || !state.believes_dead(n) {
        return false;
    }
    let dispatches = other.acting > 0 || other.is_promoting();
    let yes = !dispatches && state.believes_dead(by) && other.journal.end() <= me.journal.end();
    yes || mutation == Some(Mutation::ConfirmSkipped)
}

fn is_for(node: u8, message: &Message, bounds: &Bounds) -> bool {
    match message {
        Message::Vote(to, ..) | Message::Append(to, ..) => *to == node,
        Message::Voted(vote, _) | Message::Appended(vote, ..) => vote.node() == node,
        Message::Order(..) => node < bounds.workers,
    }
}

/// A state that is being changed by a transition.
pub(super) struct Step {
    pub(super) state: State,
    pub(super) mutation: Option<Mutation>,
}

impl Step {
    /// Applies a transition, and returns whether it changed anything.
    pub(super) fn take(&mut self, action: Action) -> bool {
        match action {
            Action::FalseSuspicion(node) => self.suspect(node),
            Action::Stand(node, _) => self.stand(node),
            Action::Hear(node, message) => self.hear(node, message),
            Action::Sync(node) => self.sync(node),
            Action::Submit(node) => self.submit(node),
            Action::Propose(node) => self.propose(node),
            Action::LearnOfDeposition(node, batch) => self.end_term(node, batch),
            Action::Resign(node, batch) => self.resign(node, batch),
            Action::PromoteAgain(node) => self.promote_again(node),
            Action::CrashAndStart(node, kept) => self.crash_and_start(node, kept),
        }
    }

    fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    fn suspect(&mut self, n: u8) -> bool {
        self.state.node_mut(n).suspects_wrongly = true;
        self.state.faults.suspicions += 1;
        true
    }

    fn stand(&mut self, n: u8) -> bool {
        let node = self.state.node_mut(n);
        node.vote = RaftVote::new(node.vote.term() + 1, n);
        node.role = Role::Candidate(1 << n);
        node.suspects_wrongly = false;
        let (vote, end) = (node.vote, node.journal.end());
        self.state.candidacies += 1;
        for to in (0..NODES).filter(|to| *to != n) {
            self.state.say(Message::Vote(to, vote, end));
        }
        true
    }

    fn hear(&mut self, n: u8, message: Message) -> bool {
        match message {
            Message::Vote(_, vote, end) => {
                let ignores_end = self.has(Mutation::EndIgnoredByVoter);
                let node = self.state.node_mut(n);
                if vote < node.vote || (end < node.journal.end() && !ignores_end) {
                    return false;
                }
                node.follow(vote);
                self.state.say(Message::Voted(vote, n));
            }
            Message::Voted(vote, by) => return self.count_vote(n, vote, by),
            Message::Append(_, vote, journal) => {
                let sync = !self.has(Mutation::SyncSkipped);
                let node = self.state.node_mut(n);
                if vote < node.vote {
                    return false;
                }
                node.follow(vote);
                if !journal.is_prefix_of(&node.journal) {
                    // Entries that differ were never committed and are replaced.
                    let same =
                        (0..journal.len()).take_while(|at| journal.entry(*at) == node.journal.entry(*at)).count();
                    node.synced = node.synced.min(u8::try_from(same).unwrap_or(0));
                    node.journal = journal;
                }
                if sync {
                    node.synced = node.journal.len();
                }
                self.state.say(Message::Appended(vote, n, journal.len()));
            }
            Message::Appended(vote, by, len) => {
                let node = self.state.node_mut(n);
                match &mut node.role {
                    Role::Leader { matched, .. } if node.vote == vote && matched[usize::from(by)] < len => {
                        matched[usize::from(by)] = len;
                    }
                    _ => return false,
                }
                self.commit(n);
            }
            Message::Order(epoch, _) => return self.obey(n, epoch),
        }
        true
    }

    fn count_vote(&mut self, n: u8, vote: RaftVote, by: u8) -> bool {
        let node = self.state.node_mut(n);
        let Role::Candidate(votes) = &mut node.role else { return false };
        if node.vote != vote || *votes & (1 << by) != 0 || node.journal.is_full() {
            return false;
        }
        *votes |= 1 << by;
        if votes.count_ones() * 2 > u32::from(NODES) {
            node.role = Role::Leader { matched: [0; NODES as usize], commit: 0 };
            let record = Record::Promote(node.run);
            self.append(n, record);
            if self.has(Mutation::PromoteNotAwaited) {
                let node = self.state.node(n);
                self.act_as_dispatcher(n, node.journal.epoch_at(node.journal.len()));
            }
        }
        true
    }

    /// Appends an entry on the leader. It is sent at once and synced later.
    fn append(&mut self, n: u8, record: Record) {
        let node = self.state.node_mut(n);
        node.journal.push(Entry { vote: node.vote, record });
        let (vote, journal) = (node.vote, node.journal);
        for to in (0..NODES).filter(|to| *to != n) {
            self.state.say(Message::Append(to, vote, journal));
        }
        if self.has(Mutation::AckOfOneCopy) || self.has(Mutation::SyncSkipped) {
            self.commit(n);
        }
    }

    /// Starts to act as the dispatcher. The order is sent at once, since a later order is one that arrives later.
    fn act_as_dispatcher(&mut self, n: u8, epoch: u8) {
        let node = self.state.node_mut(n);
        node.acting = epoch;
        let run = node.run;
        self.state.say(Message::Order(epoch, run));
    }

    /// Syncs the leader's journal. This only matters if it commits something; a crash leaves all other cases open
    /// itself.
    fn sync(&mut self, n: u8) -> bool {
        let node = self.state.node_mut(n);
        node.synced = node.journal.len();
        let Role::Leader { commit, .. } = node.role else { return true };
        self.commit(n);
        !matches!(self.state.node(n).role, Role::Leader { commit: now, .. } if now == commit)
    }

    /// Commits the entries that a majority has synced, if this leader created the last one.
    fn commit(&mut self, n: u8) {
        let (one_copy, unsynced) = (self.has(Mutation::AckOfOneCopy), self.has(Mutation::SyncSkipped));
        let node = self.state.node_mut(n);
        let Role::Leader { matched, commit } = &mut node.role else { return };
        let mut copies = *matched;
        copies[usize::from(n)] = if unsynced || one_copy { node.journal.len() } else { node.synced };
        copies.sort_unstable();
        let kept = if one_copy { copies[usize::from(NODES) - 1] } else { copies[usize::from(NODES) / 2] };
        let own = kept.checked_sub(1).and_then(|at| node.journal.entry(at)).is_some_and(|e| e.vote == node.vote);
        if kept <= *commit || !own {
            return;
        }
        let before = std::mem::replace(commit, kept);
        self.apply(n, before, kept);
    }

    /// Applies newly committed entries. A `Promote` of this run makes it the dispatcher, and an effective submit of
    /// this leader is acknowledged.
    fn apply(&mut self, n: u8, before: u8, kept: u8) {
        let void_counts = self.has(Mutation::EpochIgnoredByLedger);
        let journal = self.state.node(n).journal.first(kept);
        if !journal.is_prefix_of(&self.state.committed) {
            self.state.diverged |= !self.state.committed.is_prefix_of(&journal);
            self.state.committed = journal;
        }
        for (index, entry) in journal.entries().skip(usize::from(before)) {
            let epoch = journal.epoch_at(index + 1);
            let node = self.state.node_mut(n);
            match entry.record {
                Record::Promote(run) => {
                    if run == node.run {
                        self.act_as_dispatcher(n, epoch);
                    }
                }
                Record::Submit(submit) if entry.vote == node.vote && (submit.epoch == epoch || void_counts) => {
                    self.state.acks[usize::from(submit.job)] = Some(Ack { submit, by: node.run });
                }
                Record::Submit(_) => {}
            }
        }
    }

    fn submit(&mut self, n: u8) -> bool {
        let submit = Submit { job: self.state.submits, epoch: self.state.node(n).acting };
        self.state.submits += 1;
        self.append(n, Record::Submit(submit));
        true
    }

    fn propose(&mut self, n: u8) -> bool {
        let Some(submit) = self.state.node_mut(n).queued.take() else { return false };
        self.append(n, Record::Submit(submit));
        true
    }

    fn obey(&mut self, n: u8, epoch: u8) -> bool {
        let (at, any) = (usize::from(n), self.has(Mutation::EpochIgnoredByWorker));
        let node = &mut self.state.nodes[at];
        if epoch <= node.remembered && !(epoch < node.remembered && any) {
            return false;
        }
        node.remembered = node.remembered.max(epoch);
        self.state.obeyed_lower |= epoch < self.state.obeyed[at];
        self.state.obeyed[at] = self.state.obeyed[at].max(epoch);
        true
    }

    fn resign(&mut self, n: u8, batch: bool) -> bool {
        self.state.faults.resignations += 1;
        self.end_term(n, batch)
    }

    /// Ends the dispatcher's term. With `batch`, an accepted submit is left over.
    fn end_term(&mut self, n: u8, batch: bool) -> bool {
        let job = self.state.submits;
        let node = self.state.node_mut(n);
        let submit = Submit { job, epoch: std::mem::take(&mut node.acting) };
        if batch {
            node.queued = Some(submit);
            self.state.submits += 1;
        }
        true
    }

    fn promote_again(&mut self, n: u8) -> bool {
        let record = Record::Promote(self.state.node(n).run);
        self.append(n, record);
        true
    }

    fn crash_and_start(&mut self, n: u8, kept: u8) -> bool {
        let (mutation, before) = (self.mutation, *self.state.node(n));
        let known = self.state.is_known(before.run);
        let node = self.state.node_mut(n);
        *node = before.after_crash(kept);
        if !known {
            // A run that left no trace is indistinguishable from the next one.
            node.run = before.run;
        }
        match mutation {
            Some(Mutation::VoteForgotten) => node.vote = node.journal.end().vote,
            Some(Mutation::EpochForgottenByWorker) => node.remembered = 0,
            Some(Mutation::RoleRestored) => (node.role, node.acting) = (before.role, before.acting),
            _ => {}
        }
        let changed = *node != before;
        self.state.faults.crashes += 1;
        changed
    }
}
