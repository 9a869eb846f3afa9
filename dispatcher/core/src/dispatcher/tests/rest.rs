//! Tests of the time for which the dispatcher needs no tick.

use super::*;
use relais_protocol::jobs::spec::StartTime;
use relais_protocol::schedules::schedule::Missed;

const TICK_MS: u64 = 20;

#[test]
fn no_tick_has_an_effect_while_the_dispatcher_rests() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    fixture.submit_with(2, JobOptions { start: StartTime::After(7_010), ..JobOptions::default() });
    fixture.external(3);
    fixture.ask(20, 1, 0, false);
    fixture.ask(21, 2, 2_710, false);
    fixture.input(Input::Propose(Ticket(22), vec![schedules::set("often", "*/17 * * * * *", Missed::Skip)]));
    let (mut rests_until, mut needed, mut with_effect) = (0, 0, 0);
    // The node falls silent, and the rows are hashed twice.
    for _ in 0..130_000 / TICK_MS {
        fixture.ms += TICK_MS;
        fixture.effects.clear();
        let index = fixture.index;
        fixture.input(Input::Tick);
        let has_effect = fixture.index != index || !fixture.effects.is_empty();
        with_effect += usize::from(has_effect);
        if fixture.ms < rests_until {
            assert!(!has_effect, "at {} ms, in a rest until {rests_until}: {:?}", fixture.ms, fixture.effects);
        } else {
            needed += 1;
            rests_until = fixture.ms + fixture.core.rest_ms(fixture.now(), &fixture.ledger);
        }
    }
    assert!(with_effect >= 15 && needed <= 2 * with_effect, "{needed} ticks for {with_effect} effects");
}
