// The self-signed certificate of the proxies.
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";

const folder = mkdtempSync(`${tmpdir()}/holdfast-tls-`);
process.on("exit", () => rmSync(folder, { recursive: true }));
const [key, cert] = [`${folder}/key.pem`, `${folder}/cert.pem`];
const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy
  -addext subjectAltName=IP:127.0.0.1 -addext keyUsage=digitalSignature,keyCertSign`;
execFileSync("openssl", [...request.split(/\s+/), "-keyout", key, "-out", cert], { stdio: "pipe" });

export const CREDENTIALS = { key: readFileSync(key), cert: readFileSync(cert) };
/** The variables with which a driver trusts it. */
export const TRUST = { NODE_EXTRA_CA_CERTS: cert, SSL_CERT_FILE: cert };
