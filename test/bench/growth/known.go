package growth

// Known reasons for growth. test/bench/README.md lists those that are limits of the design.
var (
	copiesAllData = reasons{Items: "copies all data", Deleted: "copies all data", Buckets: "copies all data"}
	purgesAll     = reasons{Deleted: "purges every deleted item"}
	sendsMetadata = reasons{Buckets: "sends the whole cluster metadata"}
	indexesTable  = reasons{Items: "builds an index", Deleted: "builds an index", Buckets: sendsMetadata[Buckets]}

	firstRead       = reasons{Deleted: "the first read verifies the tombstones that later reads skip"}
	scansTombstones = reasons{Deleted: "reads the tombstones between the items of its page"}
	listsBuckets    = reasons{Buckets: "reports every bucket"}
	loadsLeaves     = reasons{Buckets: "loads the Merkle leaves of every bucket"}
)
