"""The table of traps, which the modules of the stages fill."""
from drawing import Diagram
from records import NotInRun

TRAPS = {}


def trap(candidates=lambda run: [()]):
    """A decorator for the function that selects the steps of the trap with its name.

    The function gets the run, an empty diagram, and the values of one of `candidates(run)`. If it
    raises `NotInRun`, the next candidate is tried.
    """

    def register(select):
        TRAPS[select.__name__.replace("_", "-")] = (candidates, select)
        return select

    return register


def diagram_of(name, run):
    """Returns the diagram of a trap, or None if the run does not show it."""
    candidates, select = TRAPS[name]
    for candidate in candidates(run):
        diagram = Diagram(run)
        try:
            select(run, diagram, *candidate)
        except NotInRun:
            continue
        return diagram
    return None
