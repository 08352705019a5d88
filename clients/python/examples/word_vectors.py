# SPDX-License-Identifier: Apache-2.0
"""Learns word vectors from text files in four processes, and prints the words that are most like others. It needs no
vocabulary: a word gets its row when it is first trained. After each epoch, it takes a labeled snapshot. Kill it and
start it again: it resumes from that snapshot, with the command mcomp.

    python3 word_vectors.py --epochs 3 --like king --like water FILE...
"""

from __future__ import annotations

import argparse
import multiprocessing
import re
import subprocess
from pathlib import Path

import mcomp
import numpy as np

TABLES, LABEL = ("words", "contexts"), "word-vectors"
WIDTH, WINDOW, NEGATIVES, BATCH, WORKERS = 32, 2, 4, 500, 4


def train(words: mcomp.Table, contexts: mcomp.Table, path: Path, worker: int, epoch: int) -> float:
    """Teaches one worker's share of a file's words to tell their neighbors from random words. Returns the mean loss."""
    text = np.array(re.findall(r"\w{1,50}", path.read_text(errors="replace").lower()), object)
    random, losses = np.random.default_rng([epoch, worker]), []
    places = random.permutation(np.arange(WINDOW + worker, len(text) - WINDOW, WORKERS))
    offsets = np.r_[-WINDOW:0, 1 : WINDOW + 1]
    labels = np.r_[np.ones(len(offsets)), np.zeros(NEGATIVES)]
    for first in range(0, len(places), BATCH):
        at = places[first : first + BATCH]
        centers = text[at]
        others = text[np.hstack([at[:, None] + offsets, random.integers(len(text), size=(len(at), NEGATIVES))])]
        center_rows, other_rows = words[centers], contexts[others]
        scores = np.einsum("bw,bow->bo", center_rows, other_rows)
        errors = (1 + np.tanh(scores / 2)) / 2 - labels
        words.step(centers, np.einsum("bo,bow->bw", errors, other_rows))
        contexts.step(others, errors[:, :, None] * center_rows[:, None])
        losses.append(np.mean(np.logaddexp(0, scores) - labels * scores))
    return float(np.mean(losses)) if losses else 0.0


def resume(grid: mcomp.Grid) -> int:
    """Restores the tables with their optimizers' state, and leaves the rest of the grid alone. Returns the number of
    finished epochs."""
    try:
        checkpoint = grid.resolve_label(LABEL)
    except mcomp.NotFound:
        return 0
    for name in TABLES:
        subprocess.run(["mcomp", "snapshot", "restore", "--yes", checkpoint, f"dict/{name}"], check=True)
    return int(grid.snapshot_array(checkpoint, "words.epochs")[0])


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--epochs", type=int, default=3)
    parser.add_argument("--like", action="append", default=[], metavar="WORD")
    parser.add_argument("files", nargs="+", type=Path)
    options = parser.parse_args()
    with mcomp.Grid() as grid, multiprocessing.get_context("spawn").Pool(WORKERS) as pool:
        finished = resume(grid)
        words, contexts = (grid.table(name, WIDTH, ids=str, optimizer=mcomp.Adagrad(lr=0.1)) for name in TABLES)
        epochs = grid.create_region("words.epochs", shape=1, dtype="i8", exist_ok=True).array()
        for epoch in range(finished + 1, options.epochs + 1):
            shares = [(words, contexts, path, worker, epoch) for path in options.files for worker in range(WORKERS)]
            loss = np.mean(pool.starmap(train, shares))
            epochs[0] = epoch
            grid.take_snapshot(label=LABEL)
            print(f"epoch {epoch}: loss {loss:.3f}, {len(words)} words", flush=True)
        for word in options.like:
            if word in words:
                similar, _ = words.top_k(words[word], 6, metric="cosine")
                print(f"{word}:", *similar[1:])
            else:
                print(f"{word} is not in the texts")


if __name__ == "__main__":
    main()
