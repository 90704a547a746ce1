// The feeds, and how far behind each consumer is.

import { status } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize, countdown, duration, number } from "../app/format.js";
import { badge, card, staleBadge, table } from "./widgets.js";

const FEEDS_SHOWN = 20;

/** Only a cluster with feeds has this card. Broken ones come first, and then the longest lags. */
export function feedsCard() {
  const feeds = status.value?.lastFeeds?.feeds ?? [];
  if (feeds.length === 0) return null;
  const worst = feeds.toSorted((a, b) => Number(!a.broken) - Number(!b.broken) || b.lag_seconds - a.lag_seconds);
  const isStale = !status.value?.feeds;
  const aside = h(
    "div.row",
    {},
    feeds.length > FEEDS_SHOWN && h("span.muted", {}, `${FEEDS_SHOWN} of ${feeds.length}`),
    isStale && staleBadge(status.value?.lastFeeds?.seenAt),
  );
  const draw = () =>
    table(worst.slice(0, FEEDS_SHOWN), [
      ["Feed", (feed) => feed.name],
      ["Owner", (feed) => feed.owner ?? number(null)],
      ["Keyspace", (feed) => feed.keyspace ?? number(null)],
      ["Lag", (feed) => duration(feed.broken ? null : 1000 * Math.max(feed.lag_seconds, 1))],
      ["Breaks in", ({ breaks_in_seconds: left }) => (left == null ? number(null) : countdown(1000 * left))],
      ["State", state],
    ]);
  return card("Feeds", status, () => h("div", { class: isStale && "stale" }, draw()), { aside });
}

/** @param {Feed} feed */
function state({ broken, overdue, initial }) {
  if (broken) return h("div.row", {}, badge("Broken", "bad"), h("span.muted", {}, capitalize(broken)));
  if (overdue) return badge("Overdue", "warn");
  return initial ? "Initial rows" : "OK";
}
