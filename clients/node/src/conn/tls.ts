// SPDX-License-Identifier: Apache-2.0
// TLS for secured grids: loads the client's certificate, verifies those of the nodes, and explains handshake failures.
import {createPrivateKey, X509Certificate} from "node:crypto";
import {readFileSync, statSync} from "node:fs";
import {homedir} from "node:os";
import {join, resolve} from "node:path";
import {
    connect,
    type ConnectionOptions,
    createSecureContext,
    type SecureContext,
    type SecureContextOptions,
    type TLSSocket,
} from "node:tls";
import type {GridConfig} from "../base/config.js";
import {McompError, type Why} from "../base/errors.js";
import type {CertificateFiles} from "../base/url.js";
import {isRevoked} from "./revoked.js";

/** PEM-encoded certificates, as accepted by `node:tls`. */
export interface Certificates {
    /** The grid's CA certificate. Default: the file in `$MCOMP_CA`, or else the one in mcomp.cfg. */
    readonly ca?: string | Uint8Array | undefined;
    /** The client certificate. Default: the file in `$MCOMP_CERT`, or else `~/.config/mcomp/GRID.crt`. */
    readonly cert?: string | Uint8Array | undefined;
    /** The client's private key. Default: the file in `$MCOMP_KEY`, or else `~/.config/mcomp/GRID.key`. */
    readonly key?: string | Uint8Array | undefined;
}

const PATH_HINT = "in MCOMP_CERT and MCOMP_KEY, or with cert= and key= in the connection string";
const REMEDY = "make one with 'mcomp cert user NAME'";
const DEFAULT_CA_PATH = "tls/ca.crt";
const UNTRUSTED_ISSUER = /^(?:UNABLE_TO|SELF_SIGNED|DEPTH_ZERO|CERT_SIGNATURE_FAILURE)/;
const NO_TLS = /WRONG_VERSION_NUMBER|HTTP_REQUEST|PACKET_LENGTH|RECORD|UNEXPECTED_MESSAGE/;
/** Explanations of the TLS alerts with which a node rejects our certificate, keyed by a substring of OpenSSL's error
 *  code. */
const ALERTS: readonly [string, string][] = [
    ["EXPIRED", "it has expired, or one of the two clocks is wrong"],
    ["UNKNOWN_CA", "it was not issued by this grid's authority"],
    ["REQUIRED", "none has arrived"],
    ["REVOKED", "it was revoked"],
    ["BAD_CERTIFICATE", "it is not valid there: compare the clocks of both machines"],
    ["CERTIFICATE", "it may not be used for this"],
    ["ACCESS_DENIED", "it is nobody's whom the node serves"],
];

function fail(text: string, cause?: unknown): never {
    throw new McompError({status: "UNAUTHENTICATED", text, cause});
}

/** Formats a time as in "2026-12-21 18:52 UTC". */
function formatUtc(time: Date): string {
    return `${time.toISOString().slice(0, 16).replace("T", " ")} UTC`;
}

/** Returns the mcomp: URIs among the certificate's subject alternative names. */
function subjectUris(certificate: X509Certificate): string[] {
    // names with commas are quoted
    const names = (certificate.subjectAltName ?? "").matchAll(/([^:,]+):(?:"((?:[^"\\]|\\.)*)"|([^,]*))(?:, |$)/g);
    return [...names]
        .filter(([, kind]) => kind === "URI")
        .map(([, , quoted, plain]) => quoted ?? plain!)
        .filter((uri) => uri.startsWith("mcomp:"));
}

/** Returns an error text if the certificate has expired or is not valid yet, otherwise "". */
function checkValidity(certificate: X509Certificate, remedy: string): string {
    const from = new Date(certificate.validFrom),
        to = new Date(certificate.validTo),
        now = new Date();
    const clock = `and the clock of this machine says ${formatUtc(now)}`;
    if (now < from) return `is not valid before ${formatUtc(from)}, ${clock}: set the clock that is wrong`;
    return now > to ? `expired at ${formatUtc(to)}, ${clock}: ${remedy}, unless the clock is wrong` : "";
}

function readPemFile(path: string, what: string, remedy: string): Buffer {
    try {
        return readFileSync(path);
    } catch (error) {
        const {code} = error as NodeJS.ErrnoException;
        if (code === "EACCES")
            remedy = "let this program's user or group read the file (in containers: group_add or fsGroup)";
        return fail(`cannot read ${what}, ${path} (${code}): ${remedy}`, error);
    }
}

/** Throws unless the certificate is in PEM form. X509Certificate also accepts DER, but node:tls does not. */
function parsePem(certificate: string | Uint8Array): X509Certificate {
    if (!/-----BEGIN [A-Z0-9 ]*CERTIFICATE-----/.test(Buffer.from(certificate as Uint8Array).toString("latin1")))
        throw new Error("not in PEM form");
    return new X509Certificate(certificate);
}

/** Returns a string that changes when the file does: its mtime, size and inode. */
function fileStamp(path: string): string {
    const stats = statSync(path, {throwIfNoEntry: false});
    return stats ? `${stats.mtimeMs} ${stats.size} ${stats.ino}` : "";
}

/** The client's certificate, key and trusted CA. The files are loaded on construction, and reloaded when they
 *  change. */
export class Identity {
    /** The grid's name. If it is "", it is taken from the client certificate. */
    private grid: string;
    /** True during discovery, when node numbers are not known yet, so that any node's certificate is accepted. */
    private readonly anyNode: boolean;
    private readonly paths: {readonly ca: string; readonly cert: string; readonly key: string};
    private readonly revoked: readonly string[];
    private stamps = "";
    private loaded:
        {readonly context: SecureContext; readonly certificate: X509Certificate; readonly options: object} | undefined;

    /** Returns the identity to use, or undefined if the grid is not secured. Errors: McompError UNAUTHENTICATED. */
    static of(config: GridConfig, given: Certificates, files: CertificateFiles): Identity | undefined {
        return config.ca !== undefined || given.ca || given.cert || given.key
            ? new Identity(config, given, files)
            : undefined;
    }

    private constructor(
        config: GridConfig,
        private readonly given: Certificates,
        files: CertificateFiles,
    ) {
        const {XDG_CONFIG_HOME: home} = process.env,
            ca = files.ca ?? process.env["MCOMP_CA"];
        const {cert, key} = files.cert ? files : {cert: process.env["MCOMP_CERT"], key: process.env["MCOMP_KEY"]};
        if (!given.cert !== !given.key) fail("only one of cert and key is given: pass both, or neither");
        if (!given.cert && !cert !== !key) fail("only one of MCOMP_CERT and MCOMP_KEY is set: set both, or neither");
        if (!config.grid && !given.cert && !cert)
            fail(`the grid has a certificate, and which is yours? Pass cert and key, or name their files ${PATH_HINT}`);
        const directory = join(home || join(homedir(), ".config"), "mcomp");
        this.grid = config.grid;
        this.revoked = config.revoked ?? [];
        this.anyNode = config.segmentSize === 0n;
        this.paths = {
            ca: resolve(ca || config.ca || DEFAULT_CA_PATH),
            cert: resolve(cert || join(directory, `${config.grid}.crt`)),
            key: resolve(key || join(directory, `${config.grid}.key`)),
        };
        this.context();
    }

    /** Returns the TLS context, reloading the files if they have changed. If the new files are unusable, for example
     *  half written, the previous context is used until its certificate expires. */
    context(): SecureContext {
        const stamps = Object.values(this.paths).map(fileStamp).join();
        if (this.loaded && stamps === this.stamps && !checkValidity(this.loaded.certificate, REMEDY))
            return this.loaded.context;
        try {
            this.loaded = this.load();
            this.stamps = stamps;
        } catch (error) {
            if (!this.loaded || checkValidity(this.loaded.certificate, REMEDY)) throw error;
        }
        return this.loaded.context;
    }

    /** Starts a TLS connection. Errors: McompError UNAUTHENTICATED if no valid certificate is available. */
    connect(options: object): TLSSocket {
        // verifyPeer() replaces rejectUnauthorized, because it can report the reason
        const secureContext = this.context();
        return connect({
            ...options,
            secureContext,
            rejectUnauthorized: false,
            checkServerIdentity: () => undefined,
        } as ConnectionOptions);
    }

    /** Returns what another thread needs to connect: the options for node:tls, the URI in a node's certificate up to
     *  its number, and the revoked serial numbers. */
    exportSettings(): {tls: object; identityPrefix: string; revoked: readonly string[]} {
        try {
            this.context();
        } catch {
            // the files are unusable; the main thread's connections report the error
        }
        return {tls: this.loaded!.options, identityPrefix: `mcomp://${this.grid}/node/`, revoked: this.revoked};
    }

    private load(): {context: SecureContext; certificate: X509Certificate; options: object} {
        const {given, paths} = this;
        const remedy = `this grid lets in only who has a certificate: ${REMEDY}, and put its two files there, or name them ${PATH_HINT}`;
        const ca =
            given.ca ??
            readPemFile(paths.ca, "the authority's certificate", "copy ca.crt from a node, or name it in MCOMP_CA");
        const cert = given.cert ?? readPemFile(paths.cert, "the certificate", remedy);
        const key = given.key ?? readPemFile(paths.key, "the certificate's key", remedy);
        const [caName, certName, keyName] = [
            given.ca ? "ca" : paths.ca,
            given.cert ? "cert" : paths.cert,
            given.key ? "key" : paths.key,
        ];
        let certificate: X509Certificate, privateKey;
        try {
            parsePem(ca);
        } catch {
            fail(`${caName}: no CA certificate in PEM form: copy ca.crt from a node`);
        }
        try {
            certificate = parsePem(cert);
        } catch {
            return fail(`${certName}: no certificate in PEM form: ${REMEDY}`);
        }
        try {
            privateKey = createPrivateKey(Buffer.from(key as Uint8Array));
        } catch {
            return fail(
                `${keyName}: no private key in PEM form without a passphrase: copy the file again, or take the passphrase away with 'openssl pkey'`,
            );
        }
        if (!certificate.checkPrivateKey(privateKey))
            fail(`${keyName}: this key belongs to another certificate: copy the two files that were made together`);
        const validityError = checkValidity(certificate, REMEDY),
            names = subjectUris(certificate);
        if (validityError) fail(`${certName}: it ${validityError}`);
        this.grid ||= names[0]?.split("/")[2] ?? "";
        if (names.length !== 1 || !names[0]!.startsWith(`mcomp://${this.grid}/`))
            fail(
                `${certName}: it is for ${names.join(" and ") || "something other than mcomp"}, and this is grid "${this.grid}": ${REMEDY} for this grid`,
            );
        // the CA may be an intermediate one
        const options = {ca, cert, key, minVersion: "TLSv1.3", allowPartialTrustChain: true};
        return {context: createSecureContext(options as SecureContextOptions), certificate, options};
    }

    /** Verifies a node's certificate. Returns the reason for rejecting it, or undefined if it is valid. */
    verifyPeer(socket: TLSSocket, node: number, anyNode = this.anyNode): Why | undefined {
        const remedy = `make a new one with 'mcomp cert node ${node}'`,
            peer = socket.getPeerX509Certificate();
        const expectedUri = `mcomp://${this.grid}/node/${node}`,
            names = peer ? subjectUris(peer) : [],
            validityError = peer ? checkValidity(peer, remedy) : "";
        let text;
        if (validityError) text = `the certificate of node ${node} ${validityError}`;
        else if (!peer || UNTRUSTED_ISSUER.test(String(socket.authorizationError)))
            text =
                `its certificate was not issued by the authority of grid "${this.grid}": ${remedy} where that authority's key is, and see that ` +
                `${this.paths.ca} is the same file as there`;
        else if (String(socket.authorizationError) === "INVALID_PURPOSE")
            text = `its certificate may not be used by a node: its extended key usage must have serverAuth, or be absent: ${remedy}`;
        else if (!socket.authorized) text = `its certificate is refused: ${String(socket.authorizationError)}`;
        else if (isRevoked(peer.serialNumber, this.revoked))
            text = `its certificate ${peer.serialNumber} was revoked (security.revoked in mcomp.cfg): ${remedy}`;
        else if (
            names.length !== 1 ||
            (names[0] !== expectedUri && !(anyNode && names[0]!.startsWith(`mcomp://${this.grid}/node/`)))
        )
            text =
                `the certificate of ${names.join(" and ") || "something other than mcomp"} answers there, not that of ${expectedUri}: compare the addresses ` +
                `in mcomp.cfg with the nodes' certificates, which 'mcomp cert node ${node}' makes`;
        return text === undefined ? undefined : {status: "UNAUTHENTICATED", text};
    }

    /** Translates a socket's TLS error into a readable one. Returns undefined for other errors. */
    explain(error: NodeJS.ErrnoException): Why | undefined {
        const code = error.code ?? "";
        if (!code.startsWith("ERR_SSL_")) return undefined;
        const meaning = code.includes("ALERT") ? ALERTS.find(([part]) => code.includes(part))?.[1] : undefined;
        let text = `TLS failed: ${error.message}`;
        if (meaning)
            text = `the node refuses the certificate ${this.given.cert ? "that was given" : this.paths.cert}: ${meaning}. If need be, ${REMEDY}`;
        else if (NO_TLS.test(code) && !code.includes("ALERT"))
            text =
                "it answers without TLS, and this grid is secured: its mcomp.cfg has no section security, or something else listens there";
        return {status: "UNAUTHENTICATED", text, cause: error};
    }
}
