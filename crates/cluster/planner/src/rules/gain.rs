//! Predicts what moving a piece does for a node that is short of CPU.

use drover_types::NodeId;

use super::piece::Piece;
use crate::cluster::{Cluster, Group, Node};
use crate::cpu::WIDE_GAP_PERCENT;
use crate::work::{Shift, Work};

/// A move to a group that exists must leave the busiest node with less than this share of the donor's work.
const MAX_RATIO: f64 = 0.95;
/// A new group must gain more, because the same requests then share fewer messages.
const MAX_RATIO_IF_NEW: f64 = 0.9;
/// The factor on the required gain if all work is replicated. Such a range is slow to move, and the model does not know
/// what its writes lose in smaller batches.
const WRITES_MARGIN: f64 = 2.5;
/// A node whose work grows by less than this share of the donor's is not made busier.
const NEGLIGIBLE: f64 = 0.025;

/// The nodes that would serve a piece.
pub(super) struct Destination<'a> {
    pub members: &'a [NodeId],
    pub leader: NodeId,
    pub is_new: bool,
}

/// A move that lowers the busiest node's work.
pub(super) struct Gain {
    /// Lower is better.
    pub score: f64,
    pub figures: String,
}

/// Refuses unless the busiest node does less once `piece` has left `source`. `aim` is the load that should move.
pub(super) fn evaluate(
    cluster: &Cluster,
    source: &Group,
    piece: &Piece,
    aim: u64,
    to: &Destination,
) -> Result<Gain, String> {
    let unknown = "waiting for statistics of the groups on the nodes involved";
    let ((donor, peak), work) = ratios(cluster, source, piece, to).zip(source.work).ok_or(unknown)?;
    let percent = 100.0 * peak;
    let writes = 100.0 * work.writes / (work.reads + work.writes).max(1.0);
    let figures = format!(
        "the busiest node would do {percent:.0}% of that work, with {writes:.0}% writes and {}/s more transactions across groups",
        piece.crossing
    );
    let replicated = work.replicated().cost() / work.cost().max(1.0);
    let required = 1.0 - if to.is_new { MAX_RATIO_IF_NEW } else { MAX_RATIO };
    if 1.0 - peak <= required * (1.0 + (WRITES_MARGIN - 1.0) * replicated) {
        return Err(format!("no split gains enough: {figures}"));
    }
    // Penalize load above `aim` twice: it would have to move again, and it makes the donor's predicted work look lower
    // than it should.
    let excess = (1.0 - aim as f64 / piece.figures.load.unwrap_or(0).max(1) as f64).max(0.0) * (1.0 - donor);
    let price = if to.is_new { (MAX_RATIO - MAX_RATIO_IF_NEW) * (1.0 + replicated) } else { 0.0 };
    // Penalize commits that would cross groups. The peak includes their cost on one node only, but they also cost the
    // other nodes, and take longer.
    let crossing = 2.0 * Work::crossing(piece.crossing).writes / piece.figures.load.unwrap_or(0).max(1) as f64;
    Ok(Gain { score: peak + 2.0 * excess + price + crossing, figures })
}

/// The work of the donor and of the busiest node after the move, as shares of the donor's work now.
fn ratios(cluster: &Cluster, source: &Group, piece: &Piece, to: &Destination) -> Option<(f64, f64)> {
    let donor: &Node = cluster.node(source.leader?);
    let cost = donor.cost?.max(1.0);
    let level = donor.level_with(0.0)?;
    let percent = donor.cpu?.own_percent().max(1);
    let mut shift = Shift::default();
    let crossing = Work::crossing(piece.crossing);
    shift.add(&source.members, donor.id, crossing - piece.work?);
    shift.add(to.members, to.leader, crossing + piece.work?);
    let mut relieved = 1.0;
    let mut peak = 0.0;
    for (node, change) in shift.nodes(cluster) {
        let modelled = node.level_with(change).map(|after| after / level);
        // Leave out the cost of newly crossing commits when deciding whether this node receives work. A receiver may
        // get a lower estimate, which that cost alone must not earn it.
        let groups = u8::from(source.members.contains(&node.id)) + u8::from(to.members.contains(&node.id));
        let received = change - f64::from(groups) * crossing.cost();
        let ratio = if node.id == donor.id {
            relieved = modelled?;
            relieved
        } else if received > NEGLIGIBLE * cost {
            // This node's requests may be cheaper than the donor's, which only its measured CPU shows. Trust that only
            // if it is far below the donor's: every follower is slightly below, and a join would undo a split that
            // relied on so small a difference.
            let measured = node.percent_with(change, donor)? as f64 / percent as f64;
            let is_wide = node.stays_idle && node.cpu?.own_percent() + WIDE_GAP_PERCENT <= percent;
            if is_wide { modelled?.min(measured) } else { modelled? }
        } else {
            // Cap the estimate at what the donor would do as a follower. If other groups keep this node busy, a
            // separate move relieves it, so they must not block this one.
            modelled.unwrap_or(f64::MAX).min((cost - source.work?.reads + change) / cost)
        };
        peak = f64::max(peak, ratio);
    }
    Some((relieved, peak))
}
