//! Checks a FIFO queue whose messages are redelivered until they are deleted. The history must end with an empty queue.
//!
//! Only a delete with the receipt of its last delivery removes a message. An unknown receive therefore explains no loss.
//! The length of a visibility timeout is not checked, because the history does not record cluster time.

use std::collections::BTreeMap;

use drover_checkers::history::Op;
use serde_json::Value;

use super::{Finding, indices, may_have_happened};

/// What happened to one element.
#[derive(Default)]
struct Message<'a> {
    send: Option<Op<'a>>,
    /// In the order of their receive counts.
    deliveries: Vec<Delivery<'a>>,
    /// Those that may have happened, with the receive counts of their receipts.
    deletes: Vec<(u64, Op<'a>)>,
}

struct Delivery<'a> {
    group: u64,
    sequence: u64,
    count: u64,
    receive: Op<'a>,
    /// The index of the receive's end, and the message's place in the response.
    ended: u64,
    place: usize,
}

pub fn check(ops: &[Op<'_>]) -> Vec<Finding> {
    let messages = messages(ops);
    let mut findings = Vec::new();
    let mut ordered = Vec::new();
    for (element, message) in &messages {
        match message.anomaly() {
            Some((name, what)) => findings.push(Finding::new(name, format!("{element} {what}"), message.indices())),
            None => ordered.extend(message.deliveries.first().map(|first| (first, element, message))),
        }
    }
    ordered.sort_by_key(|(first, ..)| (first.group, first.sequence));
    for group in ordered.chunk_by(|one, other| one.0.group == other.0.group) {
        for (place, (_, element, message)) in group.iter().enumerate() {
            if let Some((_, other, earlier)) = group[..place].iter().rfind(|(.., earlier)| !earlier.precedes(message)) {
                let involved = [earlier.indices(), message.indices()].concat();
                findings.push(Finding::new("reordered", format!("{other} and {element} changed places"), involved));
            }
        }
    }
    findings
}

fn messages<'a>(ops: &[Op<'a>]) -> BTreeMap<u64, Message<'a>> {
    let field = |object: &Value, name: &str| object[name].as_u64().expect("the workload records this number");
    let mut all = BTreeMap::<u64, Message<'a>>::new();
    for op in ops.iter().filter(|op| may_have_happened(op)) {
        let request = &op.invoke.value;
        match (&*op.invoke.f, op.ok()) {
            ("send", _) => all.entry(field(request, "element")).or_default().send = Some(*op),
            ("delete", _) => {
                all.entry(field(request, "element")).or_default().deletes.push((field(request, "count"), *op))
            }
            (_, Some(end)) => {
                for (place, message) in end.value["messages"].as_array().into_iter().flatten().enumerate() {
                    let [group, sequence, count] = ["group", "sequence", "count"].map(|name| field(message, name));
                    let delivery = Delivery { group, sequence, count, receive: *op, ended: end.index, place };
                    all.entry(field(message, "element")).or_default().deliveries.push(delivery);
                }
            }
            (_, None) => {}
        }
    }
    all.values_mut().for_each(|message| message.deliveries.sort_by_key(|delivery| delivery.count));
    all
}

impl Message<'_> {
    fn anomaly(&self) -> Option<(&'static str, &'static str)> {
        let was_sent = |delivery: &Delivery<'_>| {
            self.send
                .is_some_and(|send| send.invoke.index < delivery.ended && send.invoke.value["group"] == delivery.group)
        };
        let is_duplicate =
            |pair: &[Delivery<'_>]| pair[0].count == pair[1].count || pair[0].sequence != pair[1].sequence;
        // The receipt was current, since the very next delivery began after the delete.
        let follows_delete = |delivery: &Delivery<'_>| {
            self.deletes
                .iter()
                .any(|(count, delete)| count + 1 == delivery.count && ends_before(delete, &delivery.receive))
        };
        let was_stored = !self.deliveries.is_empty() || self.send.is_some_and(|send| send.ok().is_some());
        if !self.deliveries.iter().all(was_sent) {
            Some(("never-sent", "was refused, or had not been sent to that group"))
        } else if self.deliveries.windows(2).any(is_duplicate) {
            Some(("duplicate", "was stored twice, or two receives got the same delivery"))
        } else if self.deliveries.iter().any(follows_delete) {
            Some(("resurrected", "was delivered after it had been deleted"))
        } else if was_stored && self.removed_after().is_none() {
            Some(("lost", "is gone or blocked, and no client deleted it with its last receipt"))
        } else {
            None
        }
    }

    /// The index of the history until which the message was certainly in the queue.
    fn removed_after(&self) -> Option<u64> {
        let last = self.deliveries.last()?.count;
        self.deletes.iter().filter(|(count, _)| *count == last).map(|(_, delete)| delete.invoke.index).min()
    }

    /// Whether the sends allow this order, and each delivery of `later` follows this message or its removal.
    fn precedes(&self, later: &Self) -> bool {
        let is_in_order = |delivery: &Delivery<'_>| match self.deliveries.iter().find(|own| own.ended == delivery.ended)
        {
            Some(own) => own.place < delivery.place,
            None => self.removed_after().is_some_and(|index| index < delivery.ended),
        };
        let was_sent_later = self.send.zip(later.send).is_some_and(|(own, other)| ends_before(&other, &own));
        !was_sent_later && later.deliveries.iter().all(is_in_order)
    }

    fn indices(&self) -> Vec<u64> {
        let receives = self.deliveries.iter().map(|delivery| &delivery.receive);
        self.send.iter().chain(receives).chain(self.deletes.iter().map(|(_, op)| op)).flat_map(indices).collect()
    }
}

fn ends_before(one: &Op<'_>, other: &Op<'_>) -> bool {
    one.ok().is_some_and(|end| end.index < other.invoke.index)
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::{Type, operations};
    use drover_checkers::testing::sequence;
    use serde_json::json;

    use super::*;

    /// `3.2` is the second delivery of element 3, and `3.2.9` also has the sequence number 9. The tens are the group.
    fn message(text: &str) -> Value {
        let parts: Vec<u64> = text.split('.').map(|part| part.parse().unwrap()).collect();
        let count = parts.get(1).unwrap_or(&1);
        let sequence = parts.get(2).unwrap_or(&parts[0]);
        json!({"element": parts[0], "group": parts[0] / 10, "count": count, "sequence": sequence})
    }

    /// `?` marks an unknown outcome, and `!` a failure.
    fn operation(text: &str) -> (Type, &str, Value, Value, u64) {
        let (f, messages) = text.trim_end_matches(['?', '!']).split_once(' ').unwrap();
        let messages = Value::from_iter(messages.split(' ').map(message));
        let kind = match text.chars().last() {
            Some('?') => Type::Info,
            Some('!') => Type::Fail,
            _ => Type::Ok,
        };
        (kind, f, messages[0].clone(), json!({"messages": messages}), 0)
    }

    #[test]
    fn each_anomaly_is_found_and_redelivery_is_none() {
        let cases = [
            ("send 1, send 2, receive 1 2, delete 2, receive 1.2, delete 1.2", ""),
            ("send 1, send 11, receive 11, receive 1, delete 1?, delete 11", ""),
            ("send 2?, send 1, send 3?, receive 1 2, delete 1, delete 2", ""),
            ("send 1, receive 1, receive 1.2?, delete 1, receive 1.3, delete 1.3", ""),
            ("send 1", "lost"),
            ("send 1, receive 1?", "lost"),
            ("send 1?, receive 1, delete 1!", "lost"),
            ("send 1, receive 1, receive 1.2, delete 1", "lost"),
            ("send 1!, receive 1, delete 1", "never-sent"),
            ("receive 1, send 1, delete 1", "never-sent"),
            ("send 1, receive 1, receive 1, delete 1", "duplicate"),
            ("send 1, receive 1, receive 1.2.9, delete 1.2", "duplicate"),
            ("send 1, receive 1, delete 1, receive 1.2, delete 1.2", "resurrected"),
            ("send 1, send 2, receive 2 1, delete 1, delete 2", "reordered"),
            ("send 2, send 1, receive 1 2, delete 1, delete 2", "reordered"),
            ("send 1, send 2, receive 1, receive 2, delete 1, delete 2", "reordered"),
            ("send 1, send 2, receive 1, delete 1?, receive 2, delete 2, receive 1.2, delete 1.2", "reordered"),
            ("send 1, send 2, send 3, receive 1 2, delete 2, receive 3, delete 1, delete 3", "reordered"),
        ];
        for (script, expected) in cases {
            let history = sequence("fifo", &Vec::from_iter(script.split(", ").map(operation)));
            let names = Vec::from_iter(check(&operations(&history)).into_iter().map(|finding| finding.name));
            assert_eq!(names.join(" "), expected, "{script}");
        }
    }
}
