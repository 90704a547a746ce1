// Shows why the planner does, or does not, change a node, group or route.

import { Source } from "../app/data.js";
import { h } from "../app/dom.js";
import { capitalize } from "../app/format.js";
import { dialogFooter, openDialog } from "./dialog.js";
import { prose } from "./prose.js";
import { empty, staleness } from "./widgets.js";

/** @param {"node" | "group" | "route"} subject @param {number} id */
export function explainButton(subject, id) {
  const onclick = () => {
    /** @type {Source<{lines: string[]}>} */
    const source = new Source(`/v1/balance/explain/${subject}/${id}`, 5000);
    openDialog(`The planner's view of ${subject} ${id}`, () => [
      source.problem ? staleness(source) : !source.value && empty("Loading…"),
      h(
        "ul",
        {},
        source.value?.lines.map((line) => h("li", {}, prose(capitalize(line)))),
      ),
      dialogFooter({ busy: false }),
    ]);
  };
  return h("button.quiet", { onclick, "aria-label": `Explain ${subject} ${id}` }, "Explain");
}
