package planted

var scarcityEdits = []edit{
	extendExpr("antientropy/gc/expired.go", "if !p.opts.ClockCorroborated()", `|| planted.Is("expiry-waits-for-round")`),
	insertBefore("node/peers/offer.go", "var m stateMessage = req.GetWrite()", `if planted.Is("deadline-includes-queue") {
		ctx, cancel := context.WithTimeout(ctx, p.requestTimeout)
		defer cancel()
		_, err := p.CallBulk(ctx, id, req)
		return err
	}`),
}
