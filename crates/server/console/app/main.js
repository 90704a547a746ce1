// The frame around the pages, and the loop that draws them. A page is a function of the sources in data.js.

import { pagePath, parameters, placeId } from "./address.js";
import { token } from "./api.js";
import { pollSources, session, status } from "./data.js";
import { h, patch, redraw } from "./dom.js";
import { enterPlace, keepFocus } from "./focus.js";
import { capitalize } from "./format.js";
import { activityPage } from "../pages/activity.js";
import { auditPage } from "../pages/audit.js";
import { keysPage } from "../pages/keys.js";
import { keyspacesPage } from "../pages/keyspaces.js";
import { loginPage, logOut } from "../pages/login.js";
import { movesPage } from "../pages/moves.js";
import { nodePage } from "../pages/node.js";
import { nodesPage } from "../pages/nodes.js";
import { overviewPage } from "../pages/overview.js";
import { plannerPage } from "../pages/planner.js";
import { routesPage } from "../pages/routes.js";
import { drawDialog } from "../parts/dialog.js";
import { badge, card, headline } from "../parts/widgets.js";

/** @typedef {{hash: string, title: string, draw: (address: URLSearchParams) => Child}} Page */

const KEYS = { hash: "#/keys", title: "Keys", draw: keysPage };
/** @type {Page[]} */
const PAGES = [
  { hash: "#/", title: "Overview", draw: overviewPage },
  {
    hash: "#/nodes",
    title: "Nodes",
    draw: (address) => (address.has("id") ? nodePage(Number(address.get("id"))) : nodesPage()),
  },
  { hash: "#/activity", title: "Activity", draw: activityPage },
  KEYS,
  { hash: "#/keyspaces", title: "Keyspaces", draw: keyspacesPage },
  { hash: "#/routes", title: "Routes", draw: routesPage },
  { hash: "#/moves", title: "Moves", draw: movesPage },
  { hash: "#/planner", title: "Planner", draw: plannerPage },
  { hash: "#/audit", title: "Audit log", draw: auditPage },
];
const THEME = "drover-theme";
const app = /** @type {HTMLElement} */ (document.getElementById("app"));

function theme() {
  return localStorage.getItem(THEME) ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light");
}

function themeButton() {
  const other = theme() === "dark" ? "light" : "dark";
  const onclick = () => {
    localStorage.setItem(THEME, other);
    redraw();
  };
  return h("button.quiet", { onclick }, `${capitalize(other)} theme`);
}

/** @param {Session} who @param {Page[]} pages @param {string} current */
function header(who, pages, current) {
  const verdict = headline(who.may_monitor && !status.problem ? status.value : undefined);
  const links = pages.map(({ hash, title }) =>
    h("a", { href: hash, "aria-current": hash === current && "page" }, title),
  );
  return h(
    "header.top",
    {},
    h("a.brand", { href: "#/" }, h("img", { src: "/console/app/icon.svg", alt: "" }), "Drover"),
    h("nav", { "aria-label": "Pages" }, links),
    h(
      "div.row",
      {},
      who.may_monitor && h("span", { role: "status" }, badge(verdict.title, verdict.tone)),
      h("span.muted", {}, who.user ?? "No authentication", who.may_monitor && !who.may_operate && " (monitor)"),
      themeButton(),
      token.get() && h("button.quiet", { onclick: logOut }, "Log out"),
    ),
  );
}

/** Why the user must log in, if so. */
function refusal() {
  return [401, 403].includes(session.error?.status ?? 0) ? session.error : undefined;
}

function frame() {
  const error = refusal();
  if (error) return loginPage(error);
  if (!session.value)
    return h(
      "main.login",
      {},
      card("Connecting", session, () => null),
    );
  const pages = session.value.may_monitor ? PAGES : [KEYS];
  const page = pages.find(({ hash }) => hash === pagePath()) ?? pages[0];
  document.title = `${page.title} · Drover`;
  return [
    h("button.skip", { onclick: () => document.querySelector("main")?.focus() }, "Skip to content"),
    header(session.value, pages, page.hash),
    h("main", { key: placeId(), tabindex: -1 }, h("h1.unseen", {}, page.title), page.draw(parameters())),
    h(
      "footer",
      {},
      session.value.may_monitor &&
        status.value &&
        `Cluster ${status.value.cluster_id}, as node ${status.value.node_id} sees it · `,
      h("a", { href: "/openapi.json" }, "OpenAPI"),
    ),
  ];
}

let drawnPlace = placeId();
document.addEventListener("redraw", () => {
  document.documentElement.dataset.theme = theme();
  if (drawnPlace !== placeId()) enterPlace();
  drawnPlace = placeId();
  patch(app, frame());
  drawDialog(Boolean(refusal()));
  keepFocus();
  pollSources();
});
addEventListener("hashchange", redraw);
// A hidden tab draws nothing, so it polls nothing.
setInterval(redraw, 1000);
redraw();
