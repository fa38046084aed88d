package planted

// dynamoDBBugs are detected by the tests of node/dynamodb.
var dynamoDBBugs = []Bug{
	{
		Name: "ddb-index-any-state", DetectingTest: "TestConsistentLocalIndex/unfinished_write",
		Description: "a consistent query trusts the indexes of replicas that differ",
	},
	{
		Name: "ddb-index-no-doubt", DetectingTest: "TestConsistentLocalIndex/unfinished_write",
		Description: "a consistent query skips the items that have just changed",
	},
	{
		Name: "ddb-reevaluate", DetectingTest: "TestAPI/unknown_outcome",
		Description: "an update is applied again after a lost reply",
	},
	{
		Name: "ddb-answer-early", DetectingTest: "TestAPI/failed_batch",
		Description: "a condition fails on an item that is never stored",
	},
	{
		Name: "ddb-shared-queue", DetectingTest: "TestPermissions",
		Description: "a write uses another user's permissions",
	},
	{
		Name: "ddb-trust-local-copy", DetectingTest: "TestOptimisticCommit/stale_copy",
		Description: "a condition fails on a stale local copy",
	},
	{
		Name: "ddb-read-one", DetectingTest: "TestIsolatedNodeRejectsRequests",
		Description: "GetItem reads a single replica",
	},
	{
		Name: "ddb-negative-keys", DetectingTest: "TestAPI/paging",
		Description: "negative keys sort by their absolute value",
	},
	{
		Name: "ddb-limit-after-filter", DetectingTest: "TestAPI/paging",
		Description: "Limit counts only the matching items",
	},
	{
		Name: "ddb-blind-expiry", DetectingTest: "TestAPI/ttl",
		Description: "TTL deletes an item that was renewed after the scan",
	},
	{
		Name: "ddb-trust-body-hash", DetectingTest: "TestPermissions",
		Description: "a signature is accepted for another body",
	},
	{
		Name: "stream-late-write", DetectingTest: "TestStreams/late_write",
		Description: "a write from before the stream is applied without a record",
	},
	{
		Name: "stream-marker-limit", DetectingTest: "TestStreams/hidden_records",
		Description: "delete markers use up the limit of a page",
	},
	{
		Name: "stream-last-change", DetectingTest: "TestCompetingPublishers",
		Description: "a group commit records only its last change",
	},
	{
		Name: "stream-forget-mark", DetectingTest: "TestCompetingPublishers",
		Description: "a mark is dropped although its item was not cleared",
	},
	{
		Name: "stream-blind-clear", DetectingTest: "TestCompetingPublishers",
		Description: "clearing an item overwrites a concurrent write",
	},
	{
		Name: "stream-own-batch", DetectingTest: "TestCompetingPublishers",
		Description: "a publisher takes another's batch for its own",
	},
	{
		Name: "stream-late-head", DetectingTest: "TestCompetingPublishers", TestSchedule: 5,
		Description: "a publisher reads the head after the items",
	},
	{
		Name: "stream-trim-all", DetectingTest: "TestCompetingPublishers",
		Description: "the writer of a hot item removes unpublished records",
	},
	{
		Name: "stream-item-order", DetectingTest: "TestCompetingPublishers/^ordered",
		Description: "a batch has the records of a partition key item by item",
	},
	{
		Name: "stream-one-query", DetectingTest: "TestOrderOfWritesDuringPass/new_item", TestSchedule: 2,
		Description: "a record is published before a second query has looked for earlier ones",
	},
	{
		Name: "stream-one-read", DetectingTest: "TestOrderOfWritesDuringPass/item_that_was_read",
		Description: "the second query skips the items that the first has read",
	},
	{
		Name: "stream-wall-clock", DetectingTest: "TestOrderOfBacklog",
		Description: "records are ordered by the writers' wall clocks",
	},
}

var dynamoDBEdits = []edit{
	extendExpr("coordinator/evaluate.go", "ch.bypassesStream(last, present, write)", `&& !planted.Is("stream-late-write")`),
	extendExpr("node/dynamodb/page.go", "numItems < limit", `|| planted.Is("stream-marker-limit")`),
	insertBefore("node/dynamodb/stream_write.go", "earlierBytes := ",
		`if planted.Is("stream-last-change") { changes = changes[len(changes)-1:] }`),
	insertBefore("node/dynamodb/stream_write.go", "return backlog.After(", `if planted.Is("stream-trim-all") { backlog.Records = nil }`),
	extendExpr("node/dynamodb/stream_publish.go", "p.cleared[chunk[i].mark] = err == nil", `|| planted.Is("stream-forget-mark")`),
	insertBefore("node/dynamodb/stream_publish.go", "return p.putOrDelete(", `if planted.Is("stream-blind-clear") {
		if latest, err := p.client.Get(ctx, t.Name, item.key); err == nil { item.stored = latest.Versions } }`),
	insertBefore("node/dynamodb/stream_publish.go", "head.Publish(stored)", `if planted.Is("stream-own-batch") { stored = batch }`),
	insertBefore("node/dynamodb/stream_publish.go", "isOpen := head.exists", `if planted.Is("stream-late-head") {
		time.Sleep(streamTickInterval)
		if head, err = p.readHead(ctx, p.log, p.shard); err != nil { return err } }`),
	insertBefore("node/dynamodb/stream_order.go", "var resume []byte", `if planted.Is("stream-one-query") { return nil }`),
	extendExpr("node/dynamodb/stream_order.go", "return wasRead && last.clock >= g.limit", `|| wasRead && planted.Is("stream-one-read")`),
	insertBefore("node/dynamodb/stream_order.go", "runs = append(runs, stream.Interleave(",
		`if planted.Is("stream-item-order") { runs = append(runs, g.backlogs...); continue }`),
	insertBefore("node/api_streams.go", "return b.node.clockGuard.NowAfterContext(",
		`if planted.Is("stream-wall-clock") { return max(after+1, causal.NewHLC(b.node.clockGuard.WallTime().UnixMilli(), 0)), nil }`),
	insertBefore("coordinator/index_linearizable.go", "if since < 0 {", `if planted.Is("ddb-index-any-state") { since = 0 }`),
	insertBefore("node/dynamodb/query_local.go", "keys := found.InDoubt",
		`if planted.Is("ddb-index-no-doubt") { found.InDoubt = nil }`),
	extendExpr("node/dynamodb/write_queue.go", "if !errors.Is(err, client.ErrPrecondition)",
		`&& !(planted.Is("ddb-reevaluate") && errors.Is(err, client.ErrOutcomeUnknown))`),
	insertBefore("node/dynamodb/write_queue.go", "w.err = cmp.Or(err, w.err)",
		`if w.err != nil && planted.Is("ddb-answer-early") { continue }`),
	insertBefore("node/dynamodb/write_queue.go", "queued := &queuedWrite{",
		`if planted.Is("ddb-shared-queue") { key.accessKeyID = "" }`),
	insertBefore("node/dynamodb/write_optimistic.go", "var value []byte",
		`if len(changes) == 0 && planted.Is("ddb-trust-local-copy") { return batch, nil }`),
	replace("node/dynamodb/get.go", "stored, err := r.client.Get(ctx, read.table.Name, read.key)",
		`level := client.Quorum
		if planted.Is("ddb-read-one") { level = client.One }
		stored, err := r.client.Get(ctx, read.table.Name, read.key, client.R(level))`),
	insertBefore("node/dynamodb/attr/number.go", "key[i] = ^key[i]", `if planted.Is("ddb-negative-keys") { break }`),
	insertBefore("node/dynamodb/page.go", "return !p.reachesLimit(",
		`if planted.Is("ddb-limit-after-filter") { return p.out.Count != p.limit }`),
	insertBefore("node/dynamodb/ttl.go", "err := a.storeChanges(",
		`if planted.Is("ddb-blind-expiry") { a.client.Delete(ctx, tableName, chunk[i].Key) }`),
	insertAfter("node/dynamodb/sigv4/sigv4.go", "type Signature struct {", "ClaimedHash string"),
	insertAfter("node/dynamodb/sigv4/sigv4.go", "bodyHash := sha256.Sum256(body)",
		`if planted.Is("ddb-trust-body-hash") { hex.Decode(bodyHash[:], []byte(s.ClaimedHash)) }`),
	insertBefore("node/dynamodb/auth.go", "if err := signature.Verify(",
		`signature.ClaimedHash = r.http.Header.Get("X-Amz-Content-Sha256")`),
}
