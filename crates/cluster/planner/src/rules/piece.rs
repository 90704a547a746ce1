//! Chooses the keys that leave a group, from the split points in its statistics.

use std::cmp::Reverse;

use drover_catalog::Route;
use drover_types::{End, Interval, RouteId};
use drover_wire::proto::v1;

use crate::Step;
use crate::cluster::Group;
use crate::figures::{Figures, GAIN_PERCENT, MERGE_PERCENT, is_below};
use crate::work::Work;

/// A cut may be this uneven if far fewer transactions cross it.
const MIN_SIDE_PERCENT: u64 = 25;

/// Part or all of a route.
pub(super) struct Piece {
    route: RouteId,
    interval: Interval,
    pub figures: Figures,
    pub work: Option<Work>,
    /// The load of the transactions that would start to cross groups.
    pub crossing: u64,
}

impl Piece {
    pub fn move_between(&self, source: &Group, target: &Group) -> Step {
        Step::Move { route: self.route, interval: self.interval.clone(), source: source.id, target: target.id }
    }
}

fn measured<'a>(group: &'a Group) -> impl Iterator<Item = (&'a Route, &'a v1::RouteStatistics)> {
    group.routes.iter().filter_map(|route| Some((*route, group.record.route_statistics(route)?)))
}

fn whole(group: &Group, route: &Route) -> Piece {
    let crossing = group.record.route_statistics(route).map_or(0, |statistics| {
        let inside =
            statistics.links.iter().filter(|link| group.routes.iter().any(|other| other.id.0 == link.route_id));
        inside.map(|link| link.load).sum::<u64>().min(statistics.txn_load.unwrap_or(0))
    });
    let figures = group.record.route_figures(route);
    let work = group.record.route_work(route);
    Piece { route: route.id, interval: route.interval.clone(), figures, work, crossing }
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
    let piece = |start, end, figures: Figures, crossing| {
        let work = group.record.route_work(route).zip(figures.load).map(|(work, load)| work.part(load));
        Some(Piece { route: route.id, interval: Interval::new(start, end).ok()?, figures, work, crossing })
    };
    Some([
        piece(point.key.clone(), route.interval.end().clone(), above, point.crossing_above)?,
        piece(route.interval.start().clone(), End::Key(point.key.clone()), below, point.crossing_below)?,
    ])
}

fn pieces<'a>(group: &Group, route: &Route, points: impl IntoIterator<Item = &'a v1::SplitPoint>) -> Vec<Piece> {
    let whole = (group.routes.len() > 1).then(|| whole(group, route));
    whole.into_iter().chain(points.into_iter().filter_map(|point| sides(group, route, point)).flatten()).collect()
}

/// The piece that comes closest to half of `total`, if both it and the rest are worth a move. A less even one is better
/// if under half as many transactions cross it.
fn most_even(
    group: &Group,
    pieces: impl Iterator<Item = Piece>,
    total: u64,
    measure: fn(Figures) -> Option<u64>,
) -> Option<Piece> {
    let gains =
        pieces.filter_map(|piece| measure(piece.figures).map(|part| (part.min(total.saturating_sub(part)), piece)));
    let mut gains: Vec<(u64, Piece)> = gains.collect();
    gains.sort_by_key(|(gain, _)| Reverse(*gain));
    let even = gains.first()?.1.crossing;
    let is_quieter =
        |(gain, piece): &(u64, Piece)| 2 * piece.crossing < even && !is_below(*gain, MIN_SIDE_PERCENT, total);
    let (gain, piece) = gains.into_iter().min_by_key(|one| if is_quieter(one) { one.1.crossing } else { even })?;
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
    let all = measured(group).flat_map(|(route, statistics)| {
        pieces(group, route, statistics.size_split.iter().chain(&statistics.load_quantiles))
    });
    most_even(group, all, bytes, |figures| figures.bytes).ok_or_else(|| "no key divides its data".to_owned())
}

pub(super) fn half_of_load(group: &Group, load: u64) -> Result<Piece, String> {
    most_even(group, load_pieces(group).into_iter(), load, |figures| figures.load).ok_or_else(|| indivisible(group))
}

/// The aim, which is `wanted` or half of the group's load if that is less, and the pieces that may serve, closest first.
/// Each has over `least`, and exceeds the aim by at most half.
pub(super) fn with_load(group: &Group, wanted: u64, least: u64) -> Result<(u64, Vec<Piece>), String> {
    let aim = wanted.min(group.figures.load.unwrap_or(0) / 2);
    let mut pieces = load_pieces(group);
    pieces.retain(|piece| piece.figures.load.is_some_and(|load| load > least && load <= aim + aim / 2));
    pieces.sort_by_key(|piece| piece.figures.load.map(|load| load.abs_diff(aim)));
    if pieces.is_empty() { Err(indivisible(group)) } else { Ok((aim, pieces)) }
}

/// The key with over half of the group's load. It stays where it is.
fn hot_key<'a>(group: &'a Group) -> Option<&'a v1::HotKey> {
    let load = group.figures.load?;
    measured(group).filter_map(|(_, statistics)| statistics.hot_key.as_ref()).find(|hot| hot.load > load / 2)
}

fn load_pieces(group: &Group) -> Vec<Piece> {
    let hot = hot_key(group);
    let all = measured(group).flat_map(|(route, statistics)| {
        let point = statistics.load_split.as_ref().or(statistics.costly_split.as_ref());
        let point = statistics.hot_key.as_ref().map_or(point, |hot| hot.split.as_ref());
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
