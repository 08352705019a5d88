// SPDX-License-Identifier: Apache-2.0
// Ranks the results of Sphinx's search. The weights are its defaults, but task pages come first and internals last.
globalThis.Scorer = {
    objNameMatch: 11,
    objPartialMatch: 6,
    objPrio: {0: 15, 1: 5, 2: -5},
    objPrioDefault: 0,
    title: 15,
    partialTitle: 7,
    term: 5,
    partialTerm: 2,
    score([page, , , , score]) {
        if (/^docs\/(use|run)\//.test(page)) return score + 8;
        if (page.startsWith("docs/start/")) return score + 4;
        if (/^(docs\/internals|test)\/|^(CHANGELOG|HACKING)$/.test(page)) return score - 20;
        return page.startsWith("api/") ? score - 6 : score;
    },
};
