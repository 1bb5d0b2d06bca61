//! The bounds and the properties of the model of identity, removal and repair.

mod calls;
mod cluster;
mod member;
mod repair;

use stateright::{Model, Property};

use cluster::{Action, Bounds, Cluster, Event, Violation};
use member::History;

const BASE: Bounds = Bounds {
    founders: 1,
    auto_repair: false,
    network_changes: 1,
    elections: 1,
    wipes: 0,
    removals: 0,
    additions: 0,
    forced_starts: 0,
};

const SMALL: &[Bounds] = &[
    Bounds { wipes: 1, removals: 1, ..BASE },
    Bounds { wipes: 1, auto_repair: true, founders: 3, ..BASE },
    Bounds { forced_starts: 1, removals: 1, ..BASE },
    Bounds { forced_starts: 1, additions: 1, network_changes: 0, ..BASE },
    Bounds { removals: 2, additions: 1, network_changes: 0, ..BASE },
    Bounds { wipes: 2, auto_repair: true, founders: 3, network_changes: 0, elections: 0, ..BASE },
];

const LARGE: &[Bounds] = &[Bounds { wipes: 2, auto_repair: true, ..BASE }];

struct IdentityModel(Vec<Bounds>);

impl Model for IdentityModel {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        self.0.iter().copied().map(Cluster::new).collect()
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        if cluster.violation.is_none() {
            cluster.list_actions(actions);
        }
    }

    fn next_state(&self, cluster: &Cluster, action: Action) -> Option<Cluster> {
        let mut next = cluster.clone();
        next.perform(action)?;
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let sometimes = Property::<Self>::sometimes;
        vec![
            always("no committed entry is lost", |_, it| {
                it.violation != Some(Violation::LostEntry)
            }),
            always("only one data directory votes under an ID", |_, it| {
                it.violation != Some(Violation::SecondDirectory)
            }),
            always("a member accepts no call from a member that it has removed", |_, it| {
                it.violation != Some(Violation::FormerMemberHeard)
            }),
            always("a member with data stops only if it was removed or wiped", |_, it| {
                it.violation != Some(Violation::WrongStop)
            }),
            always("a removed or wiped member stops on contact with its leader", |_, it| {
                it.violation != Some(Violation::MissedStop)
            }),
            always("one repair at a time replaces a wiped member with a new voter", |_, it| {
                it.violation != Some(Violation::WrongRepair)
            }),
            sometimes("a removed member stops", |_, it| it.event == Some(Event::Removed)),
            sometimes("a wiped member stops", |_, it| it.event == Some(Event::Superseded)),
            sometimes("a member ignores the list of a wiped founder", |_, it| {
                it.event == Some(Event::ClaimIgnored(History::Refounded))
            }),
            sometimes("a member ignores the list of a forced cluster", |_, it| {
                it.event == Some(Event::ClaimIgnored(History::Forced))
            }),
            sometimes("a repair finishes under the second leader", |_, it| {
                it.event == Some(Event::RepairFinishedInTerm(2))
            }),
            sometimes("a delayed request spares the repaired member", |_, it| {
                it.event == Some(Event::OldRequestIgnored)
            }),
        ]
    }
}

#[test]
fn wipes_removals_and_repairs_lose_no_entry_and_stop_no_sound_member() {
    super::check(IdentityModel(super::select_bounds(SMALL, LARGE)));
}
