// SPDX-License-Identifier: Apache-2.0
// Secured grids: what this client shows, whom it believes, and what to say when one side does not trust the other.
import {createPrivateKey, X509Certificate} from "node:crypto";
import {readFileSync, statSync} from "node:fs";
import {homedir} from "node:os";
import {join, resolve} from "node:path";
import {connect, type ConnectionOptions, createSecureContext, type SecureContext, type SecureContextOptions, type TLSSocket} from "node:tls";
import type {GridConfig} from "../base/config.js";
import {McompError, type Why} from "../base/errors.js";
import type {CertificateFiles} from "../base/url.js";

/** Certificates in PEM form, as `node:tls` takes them. */
export interface Certificates {
    /** Of the grid's authority. Default: the file that `$MCOMP_CA` names, else that of mcomp.cfg. */
    readonly ca?: string | Uint8Array | undefined;
    /** This client's. Default: the file that `$MCOMP_CERT` names, else `~/.config/mcomp/GRID.crt`. */
    readonly cert?: string | Uint8Array | undefined;
    /** Its private key. Default: the file that `$MCOMP_KEY` names, else `~/.config/mcomp/GRID.key`. */
    readonly key?: string | Uint8Array | undefined;
}

const NAMED = "in MCOMP_CERT and MCOMP_KEY, or with cert= and key= in the connection string";
const REMEDY = "make one with 'mcomp cert user NAME'";
const USUAL_CA = "tls/ca.crt";
const NOT_ISSUED = /^(?:UNABLE_TO|SELF_SIGNED|DEPTH_ZERO|CERT_SIGNATURE_FAILURE)/;
const NO_TLS = /WRONG_VERSION_NUMBER|HTTP_REQUEST|PACKET_LENGTH|RECORD|UNEXPECTED_MESSAGE/;
/** What a node means that has seen our certificate, by parts of OpenSSL's names. */
const ALERTS: readonly [string, string][] = [["EXPIRED", "it has expired, or one of the two clocks is wrong"],
    ["UNKNOWN_CA", "it was not issued by this grid's authority"], ["REQUIRED", "none has arrived"], ["REVOKED", "it was revoked"],
    ["BAD_CERTIFICATE", "it is not valid there: compare the clocks of both machines"], ["CERTIFICATE", "it may not be used for this"],
    ["ACCESS_DENIED", "it is nobody's whom the node serves"]];

function fail(text: string, cause?: unknown): never {
    throw new McompError({status: "UNAUTHENTICATED", text, cause});
}

/** "2026-12-21 18:52 UTC". */
function utc(time: Date): string {
    return `${time.toISOString().slice(0, 16).replace("T", " ")} UTC`;
}

/** The URIs that say who a certificate is for. */
function namesOf(certificate: X509Certificate): string[] {
    const names = (certificate.subjectAltName ?? "").matchAll(/([^:,]+):(?:"((?:[^"\\]|\\.)*)"|([^,]*))(?:, |$)/g); // quoted: a name with a comma in it, say
    return [...names].filter(([, kind]) => kind === "URI").map(([, , quoted, plain]) => quoted ?? plain!).filter((uri) => uri.startsWith("mcomp:"));
}

/** "" : it is valid today. */
function datesOf(certificate: X509Certificate, remedy: string): string {
    const from = new Date(certificate.validFrom), to = new Date(certificate.validTo), now = new Date();
    const clock = `and the clock of this machine says ${utc(now)}`;
    if (now < from)
        return `is not valid before ${utc(from)}, ${clock}: set the clock that is wrong`;
    return now > to ? `expired at ${utc(to)}, ${clock}: ${remedy}, unless the clock is wrong` : "";
}

function read(path: string, what: string, remedy: string): Buffer {
    try {
        return readFileSync(path);
    } catch (error) {
        return fail(`cannot read ${what}, ${path} (${(error as NodeJS.ErrnoException).code}): ${remedy}`, error);
    }
}

/** Throws unless the certificate is in PEM form. X509Certificate also accepts DER, but node:tls does not. */
function parsePem(certificate: string | Uint8Array): X509Certificate {
    if (!/-----BEGIN [A-Z0-9 ]*CERTIFICATE-----/.test(Buffer.from(certificate as Uint8Array).toString("latin1")))
        throw new Error("not in PEM form");
    return new X509Certificate(certificate);
}

/** What a file is now, as far as a change of it shows. */
function look(path: string): string {
    const found = statSync(path, {throwIfNoEntry: false});
    return found ? `${found.mtimeMs} ${found.size} ${found.ino}` : "";
}

/** What a client shows to nodes, and whom it believes. Files are read at once, and again when they have changed. */
export class Identity {
    /** "": that of its certificate. */
    private grid: string;
    /** The number of a node is not known before it has answered. */
    private readonly anyNode: boolean;
    private readonly paths: {readonly ca: string; readonly cert: string; readonly key: string};
    private seen = "";
    private now: {readonly context: SecureContext; readonly own: X509Certificate; readonly options: object} | undefined;

    /** undefined: the grid is not secured. Throws McompError UNAUTHENTICATED. */
    static of(config: GridConfig, given: Certificates, files: CertificateFiles): Identity | undefined {
        return config.ca !== undefined || given.ca || given.cert || given.key ? new Identity(config, given, files) : undefined;
    }

    private constructor(config: GridConfig, private readonly given: Certificates, files: CertificateFiles) {
        const {XDG_CONFIG_HOME: home} = process.env, ca = files.ca ?? process.env["MCOMP_CA"];
        const {cert, key} = files.cert ? files : {cert: process.env["MCOMP_CERT"], key: process.env["MCOMP_KEY"]};
        if (!given.cert !== !given.key)
            fail("only one of cert and key is given: pass both, or neither");
        if (!given.cert && !cert !== !key)
            fail("only one of MCOMP_CERT and MCOMP_KEY is set: set both, or neither");
        if (!config.grid && !given.cert && !cert)
            fail(`the grid has a certificate, and which is yours? Pass cert and key, or name their files ${NAMED}`);
        const folder = join(home || join(homedir(), ".config"), "mcomp");
        this.grid = config.grid;
        this.anyNode = config.segmentSize === 0n;
        this.paths = {ca: resolve(ca || config.ca || USUAL_CA), cert: resolve(cert || join(folder, `${config.grid}.crt`)),
            key: resolve(key || join(folder, `${config.grid}.key`))};
        this.context();
    }

    /** That of the files as they are now. While new ones cannot be used, since they are just being written, those before do as long as they are valid. */
    context(): SecureContext {
        const seen = Object.values(this.paths).map(look).join();
        if (this.now && seen === this.seen && !datesOf(this.now.own, REMEDY))
            return this.now.context;
        try {
            this.now = this.load();
            this.seen = seen;
        } catch (error) {
            if (!this.now || datesOf(this.now.own, REMEDY))
                throw error;
        }
        return this.now.context;
    }

    /** Begin a connection. Errors: McompError UNAUTHENTICATED, when there are no certificates any more. */
    connect(options: object): TLSSocket {
        const secureContext = this.context(); // rejectUnauthorized: judge() looks at it, and knows why
        return connect({...options, secureContext, rejectUnauthorized: false, checkServerIdentity: () => undefined} as ConnectionOptions);
    }

    /** Returns what another thread needs to connect to a node: the options for node:tls, and the URI that the node's certificate must have. */
    exportFor(node: number): {tls: object; identity: string} {
        try {
            this.context();
        } catch {
            // the files cannot be used now; connections of this thread report that
        }
        return {tls: this.now!.options, identity: `mcomp://${this.grid}/node/${node}`};
    }

    private load(): {context: SecureContext; own: X509Certificate; options: object} {
        const {given, paths} = this;
        const remedy = `this grid lets in only who has a certificate: ${REMEDY}, and put its two files there, or name them ${NAMED}`;
        const ca = given.ca ?? read(paths.ca, "the authority's certificate", "copy ca.crt from a node, or name it in MCOMP_CA");
        const cert = given.cert ?? read(paths.cert, "the certificate", remedy), key = given.key ?? read(paths.key, "the certificate's key", remedy);
        const [caName, certName, keyName] = [given.ca ? "ca" : paths.ca, given.cert ? "cert" : paths.cert, given.key ? "key" : paths.key];
        let own: X509Certificate, secret;
        try {
            parsePem(ca);
        } catch {
            fail(`${caName}: no certificate of an authority in PEM form: copy ca.crt from a node`);
        }
        try {
            own = parsePem(cert);
        } catch {
            return fail(`${certName}: no certificate in PEM form: ${REMEDY}`);
        }
        try {
            secret = createPrivateKey(Buffer.from(key as Uint8Array));
        } catch {
            return fail(`${keyName}: no private key in PEM form without a passphrase: copy the file again, or take the passphrase away with 'openssl pkey'`);
        }
        if (!own.checkPrivateKey(secret))
            fail(`${keyName}: this key belongs to another certificate: copy the two files that were made together`);
        const wrong = datesOf(own, REMEDY), names = namesOf(own);
        if (wrong)
            fail(`${certName}: it ${wrong}`);
        this.grid ||= names[0]?.split("/")[2] ?? "";
        if (names.length !== 1 || !names[0]!.startsWith(`mcomp://${this.grid}/`))
            fail(`${certName}: it is for ${names.join(" and ") || "something other than mcomp"}, and this is grid "${this.grid}": ${REMEDY} for this grid`);
        const options = {ca, cert, key, minVersion: "TLSv1.3", allowPartialTrustChain: true}; // the authority may have been issued by another
        return {context: createSecureContext(options as SecureContextOptions), own, options};
    }

    /** What is wrong with the certificate that a node has shown; undefined: it is the right one. */
    judge(socket: TLSSocket, node: number): Why | undefined {
        const remedy = `make a new one with 'mcomp cert node ${node}'`, shown = socket.getPeerX509Certificate();
        const wanted = `mcomp://${this.grid}/node/${node}`, names = shown ? namesOf(shown) : [], dates = shown ? datesOf(shown, remedy) : "";
        let text;
        if (dates)
            text = `the certificate of node ${node} ${dates}`;
        else if (!shown || NOT_ISSUED.test(String(socket.authorizationError)))
            text = `its certificate was not issued by the authority of grid "${this.grid}": ${remedy} where that authority's key is, and see that `
                + `${this.paths.ca} is the same file as there`;
        else if (String(socket.authorizationError) === "INVALID_PURPOSE")
            text = `its certificate may not be used by a node: its extended key usage must have serverAuth, or be absent: ${remedy}`;
        else if (!socket.authorized)
            text = `its certificate is refused: ${String(socket.authorizationError)}`;
        else if (names.length !== 1 || (names[0] !== wanted && !(this.anyNode && names[0]!.startsWith(`mcomp://${this.grid}/node/`))))
            text = `the certificate of ${names.join(" and ") || "something other than mcomp"} answers there, not that of ${wanted}: compare the addresses `
                + `in mcomp.cfg with the nodes' certificates, which 'mcomp cert node ${node}' makes`;
        return text === undefined ? undefined : {status: "UNAUTHENTICATED", text};
    }

    /** What an error of a socket means if it is one of TLS. */
    explain(error: NodeJS.ErrnoException): Why | undefined {
        const code = error.code ?? "";
        if (!code.startsWith("ERR_SSL_"))
            return undefined;
        const meaning = code.includes("ALERT") ? ALERTS.find(([part]) => code.includes(part))?.[1] : undefined;
        let text = `TLS failed: ${error.message}`;
        if (meaning)
            text = `the node refuses the certificate ${this.given.cert ? "that was given" : this.paths.cert}: ${meaning}. If need be, ${REMEDY}`;
        else if (NO_TLS.test(code) && !code.includes("ALERT"))
            text = "it answers without TLS, and this grid is secured: its mcomp.cfg has no section security, or something else listens there";
        return {status: "UNAUTHENTICATED", text, cause: error};
    }
}
