"""Writes model/spectrum/testdata/golden.json: numpy's singular values of matrices that the test makes in the same way."""
import json
import pathlib

import numpy as np


def noise(seed, rows, cols):
    """Numbers from -0.5 to 0.5, by splitmix64."""
    z = (np.arange(1, rows * cols + 1, dtype=np.uint64) + np.uint64(seed << 32)) * np.uint64(0x9E3779B97F4A7C15)
    z = (z ^ (z >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    z = (z ^ (z >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return ((z >> np.uint64(40)).astype(np.float64) / 2**24 - 0.5).reshape(rows, cols)


cases = []
for name, rows, cols, rank, decay, floor in [
    ("small", 48, 33, 33, 0.5, 0),
    ("one row", 1, 70, 1, 0, 0),
    ("low rank", 200, 301, 6, 1, 0),
    ("steep", 300, 200, 150, 2, 0),
    ("few directions above noise", 256, 384, 12, 0.5, 0.3),
    ("slow decay", 400, 300, 256, 0.5, 0),
    ("noise", 300, 400, 1, 0, 50),
]:
    a = noise(1, rank, cols)
    b = noise(2, rank, rows) * 1e-4 * (np.arange(1, rank + 1) ** -float(decay))[:, None]
    squares = np.linalg.svd(b.T @ a + 1e-4 * floor * noise(3, rows, cols), compute_uv=False) ** 2
    shares = [round(float(squares[:r].sum() / squares.sum()), 7) for r in (1, 2, 4, 8, 16, 32, 64)]
    cases.append(dict(name=name, rows=rows, cols=cols, rank=rank, decay=decay, floor=floor, norm=float(squares.sum()), shares=shares))
path = pathlib.Path(__file__).resolve().parents[2] / "model/spectrum/testdata/golden.json"
path.write_text("[\n" + ",\n".join(json.dumps(c) for c in cases) + "\n]\n")
