//! The list of the entries that tell one history of a group from another.

use drover_fsm::Command;
use drover_mvcc::MetaKey;
use drover_rafttypes::{Entry, Payload};

use crate::support::*;

/// Applies the blank entry of each term, and an id if `is_marked`, as one stream.
async fn lead(machine: &mut Machine, terms: std::ops::Range<u64>, is_marked: bool) {
    let mut entries = Vec::new();
    for term in terms {
        let mark = Payload::Normal(Command::MarkLeadership(term).encode(term).unwrap());
        for payload in [Payload::Blank].into_iter().chain(is_marked.then_some(mark)) {
            entries.push(Entry { log_id: log_id(term, machine.next_index() + entries.len() as u64), payload });
        }
    }
    machine.apply(entries).await.unwrap();
}

#[tokio::test]
async fn the_list_starts_with_the_first_id_and_keeps_every_leadership() {
    let mut machine = Machine::new().await;
    let stored = |machine: &Machine| machine.handle.store().meta(MetaKey::Landmarks).unwrap();
    lead(&mut machine, 2..4, false).await;
    assert_eq!(stored(&machine), None, "the log of an older release");

    let blank = machine.next_index() as u8;
    lead(&mut machine, 4..5, true).await;
    lead(&mut machine, 5..6, false).await;
    let golden = [&[10, 13, 8, blank + 1, 16, 4, 25][..], &4u64.to_le_bytes(), &[10, 4, 8, blank + 2, 16, 5]].concat();
    assert_eq!(stored(&machine).unwrap(), golden);

    lead(&mut machine, 6..1_010, true).await;
    let (all, through) = machine.handle.landmarks(0).await.unwrap();
    assert_eq!((all.len(), all[0].id), (2_010, Some(4)));
    assert!(all.iter().map(|one| one.index).eq(u64::from(blank) + 1..=through));
    for since in [300, 1_000, through] {
        let (newest, _) = machine.handle.landmarks(since).await.unwrap();
        assert!(all.ends_with(&newest) && (since.saturating_sub(512)..=since).contains(&newest[0].index), "{since}");
    }
}

#[test]
fn a_mark_keeps_its_bytes() {
    let encoded = Command::MarkLeadership(7).encode(4).unwrap();
    assert_eq!(encoded.0[..], [8, 1, 16, 4, 0x99, 5, 7, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(Command::decode(1, &encoded).unwrap(), (4, Command::MarkLeadership(7)));
}
