// The frame around the pages, and the loop that draws them. A page is a function of the sources in data.js.

import { token } from "./api.js";
import { inUse, session, status } from "./data.js";
import { h, patch, redraw } from "./dom.js";
import { capitalize } from "./format.js";
import { auditPage } from "../pages/audit.js";
import { keyspacesPage } from "../pages/keyspaces.js";
import { loginPage, logOut } from "../pages/login.js";
import { movesPage } from "../pages/moves.js";
import { nodesPage } from "../pages/nodes.js";
import { overviewPage } from "../pages/overview.js";
import { plannerPage } from "../pages/planner.js";
import { routesPage } from "../pages/routes.js";
import { closeDialog, drawDialog } from "../parts/dialog.js";
import { badge, card, verdictTone } from "../parts/widgets.js";

const PAGES = [
  { hash: "#/", title: "Overview", draw: overviewPage },
  { hash: "#/nodes", title: "Nodes", draw: nodesPage },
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

/** @param {Session} who @param {string} current */
function header(who, current) {
  const verdict = status.value && !status.problem ? status.value.verdict : "unknown";
  const links = PAGES.map(({ hash, title }) =>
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
      h("span", { role: "status" }, badge(capitalize(verdict), verdictTone(verdict))),
      h("span.muted", {}, who.user ?? "No authentication", !who.may_operate && " (read-only)"),
      themeButton(),
      token.get() && h("button.quiet", { onclick: logOut }, "Log out"),
    ),
  );
}

function frame() {
  if (session.error?.status === 401 || session.error?.status === 403) {
    closeDialog();
    return loginPage(session.error);
  }
  if (!session.value)
    return h(
      "main.login",
      {},
      card("Connecting", session, () => null),
    );
  const page = PAGES.find(({ hash }) => hash === location.hash) ?? PAGES[0];
  document.title = `${page.title} · Drover`;
  return [
    h("button.skip", { onclick: () => document.querySelector("main")?.focus() }, "Skip to content"),
    header(session.value, page.hash),
    h("main", { key: page.hash, tabindex: -1 }, h("h1.unseen", {}, page.title), page.draw()),
    h(
      "footer",
      {},
      status.value && `Cluster ${status.value.cluster_id}, as node ${status.value.node_id} sees it · `,
      h("a", { href: "/openapi.json" }, "OpenAPI"),
    ),
  ];
}

document.addEventListener("redraw", () => {
  document.documentElement.dataset.theme = theme();
  inUse.clear();
  patch(app, frame());
  drawDialog();
  for (const source of inUse) source.poll();
});
addEventListener("hashchange", () => {
  scrollTo(0, 0);
  redraw();
});
// A hidden tab draws nothing, so it polls nothing.
setInterval(redraw, 1000);
redraw();
