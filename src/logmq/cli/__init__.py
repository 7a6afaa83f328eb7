"""The `logmq` command line. Each command is a module in `commands/`, which is imported only when it runs.

entry point    main.py, app.py (the table of commands), exits.py, shell_completion.py
shared         options.py, broker_options.py, storage_options.py, passwords.py, terminal.py, interrupts.py,
               http_only.py, reconnecting.py
serve          broker.py
produce        input_file.py -> csv_table.py, csv_columns.py -> new_records.py, piped_client.py
consume        source.py, group_position.py -> decoding.py -> messages.py -> formats.py, flat_json.py
topic, group   details.py, topic_copy.py, group_queues.py; http_calls.py and over_text.py send their requests
task           task_applications.py, task_failures.py, task_outboxes.py
work           command_slots.py -> job_attempts.py -> job_command.py; http_source.py for a port that serves only HTTP
top            dashboard.py
"""
