package telemetry

// BucketLoad counts the client requests for one bucket that this node has admitted.
type BucketLoad struct {
	Bucket   string `label:"bucket"`
	Requests uint64 `metric:"bucket_requests_total" help:"Admitted client requests, by bucket. Each item of a batch or transaction counts as one. Buckets after the first 100 are summed as other."`
	Bytes    uint64 `metric:"bucket_request_bytes_total" help:"Size of the keys and values that admitted client requests have read or written, by bucket."`
}

// UserLoad counts the requests of one user that this node has admitted.
type UserLoad struct {
	User     string `label:"user"`
	Requests uint64 `metric:"user_requests_total" help:"Admitted client requests, by user. Each item of a batch or transaction counts as one. Users after the first 100 are summed as other."`
	Bytes    uint64 `metric:"user_request_bytes_total" help:"Size of the keys and values that admitted client requests have read or written, by user."`
}
