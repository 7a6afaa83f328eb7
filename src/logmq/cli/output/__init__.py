"""What commands print: tables, progress bars, and the screen of `logmq top`."""
