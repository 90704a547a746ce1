//! Chooses the keys that leave a group, from the split points in its statistics.

use std::cmp::Reverse;

use drover_catalog::Route;
use drover_types::{End, Interval, RouteId};
use drover_wire::proto::v1;

use crate::Step;
use crate::cluster::Group;
use crate::figures::{Figures, GAIN_PERCENT, MERGE_PERCENT, is_below};

/// Part or all of a route.
pub(super) struct Piece {
    route: RouteId,
    interval: Interval,
    pub figures: Figures,
}

impl Piece {
    pub fn move_between(self, source: &Group, target: &Group) -> Step {
        Step::Move { route: self.route, interval: self.interval, source: source.id, target: target.id }
    }
}

fn measured<'a>(group: &'a Group) -> impl Iterator<Item = (&'a Route, &'a v1::RouteStatistics)> {
    group.routes.iter().filter_map(|route| Some((*route, group.record.route_statistics(route)?)))
}

fn whole(group: &Group, route: &Route) -> Piece {
    Piece { route: route.id, interval: route.interval.clone(), figures: group.record.route_figures(route) }
}

/// The parts of a route above and below a key. If the division of the load is unknown, either may have all of it.
fn sides(group: &Group, route: &Route, point: &v1::SplitPoint) -> Option<[Piece; 2]> {
    let Figures { bytes, load } = group.record.route_figures(route);
    let above = Figures {
        bytes: bytes.map(|bytes| bytes.saturating_sub(point.bytes_below)),
        load: load.map(|load| load.saturating_sub(point.load_below.unwrap_or(0))),
    };
    let below =
        Figures { bytes: bytes.and(Some(point.bytes_below)), load: load.map(|load| point.load_below.unwrap_or(load)) };
    let piece =
        |start, end, figures| Some(Piece { route: route.id, interval: Interval::new(start, end).ok()?, figures });
    Some([
        piece(point.key.clone(), route.interval.end().clone(), above)?,
        piece(route.interval.start().clone(), End::Key(point.key.clone()), below)?,
    ])
}

fn pieces<'a>(group: &Group, route: &Route, points: impl IntoIterator<Item = &'a v1::SplitPoint>) -> Vec<Piece> {
    let whole = (group.routes.len() > 1).then(|| whole(group, route));
    whole.into_iter().chain(points.into_iter().filter_map(|point| sides(group, route, point)).flatten()).collect()
}

/// The piece that comes closest to half of `total`, if both it and the rest are worth a move.
fn most_even(
    group: &Group,
    pieces: impl Iterator<Item = Piece>,
    total: u64,
    measure: fn(Figures) -> Option<u64>,
) -> Option<Piece> {
    let gains =
        pieces.filter_map(|piece| measure(piece.figures).map(|part| (part.min(total.saturating_sub(part)), piece)));
    let (gain, piece) = gains.min_by_key(|(gain, _)| Reverse(*gain))?;
    // A group of many small routes sheds them one by one.
    let average = total / group.routes.len() as u64;
    (!is_below(gain, GAIN_PERCENT, total) || gain >= average.max(1)).then_some(piece)
}

pub(super) fn tail(group: &Group, max_bytes: u64) -> Option<Piece> {
    let sequential = measured(group).filter(|(_, statistics)| statistics.tail_split.is_some());
    let (route, statistics) = sequential.max_by_key(|(_, statistics)| statistics.load)?;
    // The parts of a small route would merge again.
    if group.routes.len() > 1 && is_below(statistics.bytes?, MERGE_PERCENT, max_bytes) {
        return Some(whole(group, route));
    }
    sides(group, route, statistics.tail_split.as_ref()?).map(|[above, _]| above)
}

pub(super) fn half_of_size(group: &Group, bytes: u64) -> Result<Piece, String> {
    let all = measured(group).flat_map(|(route, statistics)| pieces(group, route, statistics.size_split.as_ref()));
    most_even(group, all, bytes, |figures| figures.bytes).ok_or_else(|| "no key divides its data".to_owned())
}

pub(super) fn half_of_load(group: &Group, load: u64) -> Result<Piece, String> {
    most_even(group, load_pieces(group).into_iter(), load, |figures| figures.load).ok_or_else(|| indivisible(group))
}

/// The piece whose load is closest to `wanted`, or to half of the group's if that is less. It has over `least`, and
/// exceeds the aim by at most half.
pub(super) fn with_load(group: &Group, wanted: u64, least: u64) -> Result<Piece, String> {
    let aim = wanted.min(group.figures.load.unwrap_or(0) / 2);
    let all = load_pieces(group).into_iter().filter_map(|piece| Some((piece.figures.load?, piece)));
    let useful = all.filter(|(load, _)| *load > least && *load <= aim + aim / 2);
    useful.min_by_key(|(load, _)| load.abs_diff(aim)).map(|(_, piece)| piece).ok_or_else(|| indivisible(group))
}

/// The key with over half of the group's load. It stays where it is.
fn hot_key<'a>(group: &'a Group) -> Option<&'a v1::HotKey> {
    let load = group.figures.load?;
    measured(group).filter_map(|(_, statistics)| statistics.hot_key.as_ref()).find(|hot| hot.load > load / 2)
}

fn load_pieces(group: &Group) -> Vec<Piece> {
    let hot = hot_key(group);
    let all = measured(group).flat_map(|(route, statistics)| {
        let point = statistics.hot_key.as_ref().map_or(statistics.load_split.as_ref(), |hot| hot.split.as_ref());
        let points = point.into_iter().chain(&statistics.load_quantiles);
        pieces(group, route, points.filter(|point| point.load_below.is_some() && statistics.tail_split.is_none()))
    });
    all.filter(|piece| hot.is_none_or(|hot| !piece.interval.contains(&hot.key))).collect()
}

/// Why no piece has a useful part of the load.
fn indivisible(group: &Group) -> String {
    match hot_key(group) {
        Some(hot) => format!("key \"{}\" takes {}/s, and one key cannot be split", group.label(&hot.key), hot.load),
        None if measured(group).any(|(_, statistics)| statistics.tail_split.is_some()) => {
            "its inserts are sequential, so one side of any split would get them all".to_owned()
        }
        None => "no key has divided its load steadily".to_owned(),
    }
}
