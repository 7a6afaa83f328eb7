"""Turns the input of `logmq produce` into records: input_file -> csv_table -> new_records."""
