"""Work queues: single jobs beside other brokers, the latency of a waiting worker, and delayed jobs."""
