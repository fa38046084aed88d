package planted

var scarcityBugs = []Bug{
	{
		Name: "expiry-waits-for-round", SwarmSeed: 4, Checker: "liveness",
		Description: "expired values wait for a watermark round, which the hints for a full node prevent",
	},
	{
		Name: "deadline-includes-queue", SwarmSeed: 9, Checker: "liveness",
		Description: "a hint's fixed deadline includes its time in the queue, so a thin link resends it forever",
	},
}

var scarcityEdits = []edit{
	extendExpr("antientropy/gc/expired.go", "if !p.opts.ClockCorroborated()", `|| planted.Is("expiry-waits-for-round")`),
	insertBefore("node/peers/offer.go", "var m stateMessage = req.GetWrite()", `if planted.Is("deadline-includes-queue") {
		ctx, cancel := context.WithTimeout(ctx, p.requestTimeout)
		defer cancel()
		_, err := p.CallBulk(ctx, id, req)
		return err
	}`),
}
