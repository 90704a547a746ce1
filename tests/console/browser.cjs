// Starts the system's Chromium.

const { execSync } = require("node:child_process");
const { X509Certificate, createHash } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { chromium } = require("playwright-core");

/** The browser resolves no names, and trusts the node's `certificate` file, if there is one. */
exports.launch = (certificate) => {
  const args = [
    "--disable-gpu",
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ];
  if (certificate) {
    const key = new X509Certificate(readFileSync(certificate)).publicKey.export({ type: "spki", format: "der" });
    args.push(`--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`);
  }
  return chromium.launch({ executablePath: execSync("command -v chromium").toString().trim(), args });
};
