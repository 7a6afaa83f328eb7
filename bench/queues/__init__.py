"""Work queues: workers and share consumers beside other brokers, a waiting worker's latency, and delayed jobs."""
