"""Work queues: the public classes for jobs, and the workers that take and acknowledge them."""
