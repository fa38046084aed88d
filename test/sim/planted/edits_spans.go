package planted

var spanEdits = []edit{
	extendExpr("storage/read_dead_cache.go", "if ch.dead.sameVersions", `|| planted.Is("span-survives-write")`),
	extendExpr("internal/protocol/deadspan/check.go", "if !differ", `|| planted.Is("span-digests-ignored")`),
	extendExpr("coordinator/range.go", "case req.KeysOnly", `&& !planted.Is("repair-without-values")`),
}
