"""Programs that scenarios run as child processes, so that they load only what is measured."""
