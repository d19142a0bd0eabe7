"""General parts that know nothing of endpoints: time, threads, DNS, files, queues and errors."""
