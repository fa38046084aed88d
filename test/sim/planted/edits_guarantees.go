package planted

// guaranteeEdits plant the bugs in the session guarantees.
var guaranteeEdits = []edit{
	insertBefore("coordinator/guarantees.go", "case result.IsDuplicate:", `case planted.Is("token-omits-writes"):`),
	replace("coordinator/guarantees.go", "token.RecordRead(found, result.AsOf)",
		`if !planted.Is("token-omits-reads") {
			token.RecordRead(found, result.AsOf)
		}`),
	extendExpr("coordinator/guarantees.go", "if req.Policy == causal.LastWriteWins ||",
		`planted.Is("write-without-dependencies") ||`),
	insertBefore("node/kv/guarantees.go", "token.ApplyWatermarks(g)",
		`if planted.Is("clock-ignores-token") {
			return &token, nil
		}`),
	extendExpr("internal/protocol/sessiontoken/token.go", "return c.ReadFromMajority ||",
		`planted.Is("token-ignores-horizon") ||`),
}
