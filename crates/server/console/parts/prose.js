// Shows the cluster's messages, and the commands in them.

import { session } from "../app/data.js";
import { h } from "../app/dom.js";
import { exactTime } from "../app/format.js";
import { visible } from "../app/keys.js";
import { unixMs } from "../app/kv.js";

/** The commands that work on files, or that name their node themselves. */
const NEEDS_NO_ENDPOINTS = /^drover (cert|dev|help|recover|server)\b| --endpoints\b/;
/** A word that is a timestamp, unless it is the value of a flag. */
const TIMESTAMP = /(?<=^|[\s(])(?<!--[\w-]+ )(\d{13}\.\d+)\b/;
/**
 * A command, quoted keys or an interval, whichever starts first. Any client chooses keys, and a key may contain any
 * delimiter, so the keys reach to the last one.
 */
const COMMAND_OR_KEYS = /(`drover[^`]*`|".*"|\[(?=.*, ).*\)(?:.*")?)/;

/**
 * Makes a command reach this cluster or none, whatever the default of the user's shell. The address is not enough:
 * through a tunnel, it may be that of another cluster.
 * @param {string} line
 */
export function withEndpoints(line) {
  if (NEEDS_NO_ENDPOINTS.test(line) || !session.value) return line;
  const { grpc_address, cluster_id } = session.value;
  // A shell would expand the brackets of an IPv6 address.
  return `${line} --endpoints ${grpc_address.replace(/^\[.*/, "'$&'")} --expect-cluster ${cluster_id}`;
}

/** @param {string} timestamp */
export function moment(timestamp) {
  return h("span", { title: timestamp }, exactTime(unixMs(timestamp)));
}

/** @param {string} text */
function withTimes(text) {
  return text.split(TIMESTAMP).map((part, index) => (index % 2 ? moment(part) : visible(part)));
}

/** Shows the keys in a text as text, and its timestamps as times. @param {string} text */
export function plain(text) {
  return text.split(COMMAND_OR_KEYS).map((part, index) => (index % 2 ? visible(part) : withTimes(part)));
}

/** Like `plain`, and shows the commands between backquotes as code. @param {string} text */
export function prose(text) {
  const commandOrKeys = (/** @type {string} */ part) =>
    part.startsWith("`") ? h("code.command", {}, withEndpoints(part.slice(1, -1))) : part;
  return text.split(COMMAND_OR_KEYS).map((part, index) => (index % 2 ? commandOrKeys(visible(part)) : withTimes(part)));
}
