/** The token and the certificates, which follow their files. The last usable version of each stays in use. */

import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { type SecureContext, createSecureContext } from "node:tls";

/** The files are not read again for this long, unless a node refuses their contents. */
const MAX_AGE_MS = 1000;

export interface CredentialSources {
  caFile?: string | undefined;
  certificate?: { certFile: string; keyFile: string } | undefined;
  token?: string | undefined;
  tokenFile?: string | undefined;
}

/** A new object replaces it whenever a file has changed. */
export interface Secrets {
  readonly tls: SecureContext | undefined;
  readonly token: string | undefined;
}

export class Credentials {
  /** The CAs, and then the certificate and its key. */
  readonly #pemFiles: string[];
  readonly #tokenFile: string | undefined;
  #pems = "";
  #certifiedUser: string | undefined;
  #secrets: Secrets;
  #readAt = performance.now();
  #problems = new Set<string>();

  constructor({ caFile, certificate, token, tokenFile }: CredentialSources) {
    if (certificate && caFile === undefined) throw new TypeError("a certificate needs caFile to verify the nodes with");
    const files = [caFile, certificate?.certFile, certificate?.keyFile].filter((file) => file !== undefined);
    this.#pemFiles = files.map((file) => resolve(file));
    const given = tokenFile === undefined ? token : readToken(tokenFile);
    // A pipe can be read only once.
    this.#tokenFile = tokenFile !== undefined && statSync(tokenFile).isFile() ? resolve(tokenFile) : undefined;
    this.#secrets = { tls: undefined, token: given === undefined ? undefined : checkToken(given) };
    this.#loadTls();
  }

  current(maxAgeMs: number = MAX_AGE_MS): Secrets {
    if (performance.now() - this.#readAt >= maxAgeMs) this.#reload();
    return this.#secrets;
  }

  #reload(): void {
    const problems = new Set<string>();
    for (const load of [() => this.#loadTls(), () => this.#loadToken()]) {
      try {
        load();
      } catch (error) {
        problems.add((error as Error).message);
      }
    }
    for (const problem of problems.difference(this.#problems)) {
      process.emitWarning(`cannot reload credentials; the last usable ones stay in use: ${problem}`, "DroverWarning");
    }
    this.#problems = problems;
    this.#readAt = performance.now();
  }

  #loadToken(): void {
    if (this.#tokenFile === undefined) return;
    const token = checkToken(readToken(this.#tokenFile));
    if (token === this.#secrets.token) return;
    // Idempotency keys are per user, so a retry as another one could apply twice.
    if (userOf(token) !== userOf(this.#secrets.token)) throw new Error("tokenFile holds no token of the same user");
    this.#secrets = { ...this.#secrets, token };
  }

  #loadTls(): void {
    const pems = this.#pemFiles.map((file) => readFileSync(file, "utf8").trimStart());
    const [ca, cert, key] = pems;
    if (ca === undefined || pems.join() === this.#pems) return;
    const [caFile, certFile, keyFile] = this.#pemFiles;
    // OpenSSL would take an unusable file for an empty list of CAs.
    explain(`${caFile} is not a PEM file of CA certificates`, () => new X509Certificate(ca));
    const badPair = `${certFile} and ${keyFile} are not a PEM certificate and its unencrypted key`;
    if (key === "") throw new Error(badPair);
    const subject = cert === undefined ? "" : explain(badPair, () => new X509Certificate(cert).subject);
    // The CA of a cluster may be an intermediate.
    const tls = explain(badPair, () => createSecureContext({ ca, cert, key, allowPartialTrustChain: true }));
    const user = /^CN=(.*)$/m.exec(subject)?.[1];
    this.#certifiedUser ??= user;
    if (user !== this.#certifiedUser) throw new Error(`${certFile} holds no certificate of the same user`);
    this.#pems = pems.join();
    this.#secrets = { ...this.#secrets, tls };
  }
}

function explain<T>(problem: string, parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    throw new Error(problem, { cause });
  }
}

function readToken(file: string): string {
  try {
    // A token is ASCII, so this removes a byte-order mark and decodes UTF-16.
    return readFileSync(file, "latin1").replace(/[^\t\n\r -~]/g, "");
  } catch (error) {
    // The message omits the path, which may be a token that was passed by mistake.
    throw new Error(`cannot read tokenFile: ${(error as NodeJS.ErrnoException).code}`);
  }
}

function checkToken(token: string): string {
  if (!/^[!-~]{1,4096}$/.test(token.trim())) throw new TypeError("the token must be one word of printable ASCII");
  return token.trim();
}

/** A token ends with its user, after the third underscore. */
function userOf(token: string | undefined): string | undefined {
  return token?.split("_").slice(3).join("_");
}
