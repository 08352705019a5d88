// SPDX-License-Identifier: Apache-2.0
// Checks certificates against the setting security.revoked.

function normalize(serial: string): string {
    return serial.replace(/^[0:]+|:/g, "").toLowerCase();
}

/** Returns true if the list has this hexadecimal serial number, in any spelling. */
export function isRevoked(serial: string, revoked: readonly string[] = []): boolean {
    return revoked.map(normalize).includes(normalize(serial));
}
