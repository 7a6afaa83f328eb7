"""A scenario's figures as a picture: a panel for each row, and a bar with its range for each column."""

from pathlib import Path

from matplotlib.figure import Figure

from bench.results import Figures


def draw(figures: Figures, path: Path) -> None:
    picture = Figure(figsize=(10, 1.6 * len(figures)), layout="constrained")
    panels = picture.subplots(len(figures), squeeze=False).flat
    for panel, (row, cells) in zip(panels, figures.items(), strict=True):
        for title, figure in cells.items():
            middle = figure["median"]
            bar = panel.barh(title, middle, xerr=[[middle - figure["min"]], [figure["max"] - middle]])
            panel.bar_label(bar, padding=4)
        panel.set_title(row, loc="left")
        panel.invert_yaxis()
        panel.margins(x=0.15)
    picture.savefig(path)
