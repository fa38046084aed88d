package planted

const queryLeafHashTest = "TestLeafHashDescribesReturnedPage"

// leafHashBugs affect the reads that replicas confirm by their Merkle leaf hashes.
var leafHashBugs = []Bug{
	{
		Name: "leaf-read-after-item", DetectingTest: leafHashTest,
		Description: "a replica reads the leaf only after the item, so a stale state gets a current hash",
	},
	{
		Name: "leaf-read-before-item", DetectingTest: leafHashTest,
		Description: "a replica reads the leaf only before the item, so a new state gets the hash of the old one",
	},
	{
		Name: "leaf-read-after-page", DetectingTest: queryLeafHashTest,
		Description: "a replica reads the leaf only after a query's page, so a stale page gets a current hash",
	},
	{
		Name: "leaf-read-before-page", DetectingTest: queryLeafHashTest,
		Description: "a replica reads the leaf only before a query's page, so a new page gets the hash of the old one",
	},
	{
		Name: "any-leaf-confirms-page", DetectingTest: queryLeafHashTest,
		Description: "a coordinator takes any leaf hash as a confirmation of a query's page",
	},
}

var leafHashEdits = []edit{
	// The pauses, which leafHashTest expects, let a write arrive on either side of the load.
	insertAfter("node/replica/load.go", `"errors"`, `"time"`),
	replace("node/replica/load.go", "reply.State, unvoted, commit, err = r.store.StartGet(key, req.MaxBytes, standing)",
		`pause := func() { if string(key.Partition) == "leaf-race" { time.Sleep(100 * time.Microsecond) } }
		earlyHash := mark.Hash()
		pause()
		reply.State, unvoted, commit, err = r.store.StartGet(key, req.MaxBytes, standing)
		pause()
		if req.WantsLeafHash && planted.Is("leaf-read-after-item") { mark, _ = r.store.MarkLeaf(key) }`),
	insertAfter("node/replica/load.go", "Versions) > 0 {\n\t\treply.LeafHash = mark.Hash()",
		`if planted.Is("leaf-read-before-item") { reply.LeafHash = earlyHash }`),

	insertAfter("node/replica/range_load.go", `"context"`, `"bytes"; "time"`),
	insertBefore("node/replica/range_load.go", "page, err := r.store.ReadPage(",
		`pause := func() { if bytes.Contains(req.Start, []byte("leaf-race")) { time.Sleep(100 * time.Microsecond) } }
		earlyHash := mark.Hash()
		pause()`),
	replace("node/replica/range_load.go", "reply.LeafHash = mark.Hash()",
		`pause()
		if req.WantsLeafHash && planted.Is("leaf-read-after-page") {
			mark, _ = r.store.MarkLeafOfToken(req.Bucket, uint64(token))
		}
		reply.LeafHash = mark.Hash()
		if planted.Is("leaf-read-before-page") { reply.LeafHash = earlyHash }`),
	extendExpr("coordinator/range_leaf.go", "Confirms(a.reply.LeafHash)", `|| planted.Is("any-leaf-confirms-page")`),
}
