//! Which of two links survives. The simulator checks that members which dial each other agree on that.

use super::*;

fn negotiation(id: u64, remote: u64, start: u64) -> Negotiation {
    Negotiation::new(MemberId(id), MemberId(remote), start)
}

fn hello(start: u64, links: u64) -> Hello {
    Hello { start, links, features: if cfg!(feature = "zstd") { GROUPS | DECOMPRESSES } else { GROUPS } }
}

#[test]
fn the_lower_id_declines_while_it_dials_and_the_higher_one_accepts() {
    let [mut lower, mut higher] = [negotiation(1, 2, 10), negotiation(2, 1, 20)];
    let (from_lower, from_higher) = (lower.begin_dial(), higher.begin_dial());
    assert_eq!((from_lower, from_higher), (Some(hello(10, 0)), Some(hello(20, 0))));
    assert!(lower.accept(&hello(20, 0)).is_err());
    assert_eq!(higher.accept(&hello(10, 0)), Ok(hello(20, 1)));
    assert_eq!(lower.handle_answer(&hello(20, 1)), 1);
    assert!(lower.accept(&hello(20, 0)).is_err(), "it did not know the link that is up");
    assert_eq!(lower.accept(&hello(20, 1)), Ok(hello(10, 2)), "it has lost the link");
    assert_eq!(lower.accept(&hello(21, 0)), Ok(hello(10, 3)), "it was restarted");
    assert_eq!(lower.begin_dial(), None, "a link is up");
}

#[test]
fn a_failure_leads_to_a_stream_and_a_decline_does_not() {
    let (mut negotiation, now) = (negotiation(1, 2, 10), Instant::now());
    negotiation.begin_dial();
    negotiation.handle_failure(true, now);
    assert!(negotiation.fallback.offers());
    negotiation.begin_dial();
    negotiation.handle_failure(false, now);
    assert!(!negotiation.fallback.offers());
    assert!(negotiation.accept(&hello(20, 0)).is_ok());
    assert!(negotiation.fallback.offers(), "links work");
}
