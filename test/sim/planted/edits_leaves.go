package planted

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
}

var leafHashEdits = []edit{
	// The pauses, which leafHashTest expects, let a write arrive on either side of the load.
	insertAfter("node/replica/load.go", `"errors"`, `"time"`),
	replace("node/replica/load.go", "reply.State, unvoted, commit, err = r.store.StartGet(key, req.MaxBytes)",
		`pause := func() { if string(key.Partition) == "leaf-race" { time.Sleep(100 * time.Microsecond) } }
		earlyHash := mark.Hash()
		pause()
		reply.State, unvoted, commit, err = r.store.StartGet(key, req.MaxBytes)
		pause()
		if req.WantsLeafHash && planted.Is("leaf-read-after-item") { mark, _ = r.store.MarkLeaf(key) }`),
	insertAfter("node/replica/load.go", "Versions) > 0 {\n\t\treply.LeafHash = mark.Hash()",
		`if planted.Is("leaf-read-before-item") { reply.LeafHash = earlyHash }`),
}
