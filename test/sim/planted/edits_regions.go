package planted

var regionBugs = []Bug{
	{
		Name: "region-distance-is-overload", DetectingTest: "TestRegionsShedNoLoad",
		Description: "the concurrency limiters allow no time for the round trip to another region",
	},
	{
		Name: "region-has-no-home", DetectingTest: "TestRegionRoundTrips",
		Description: "a node outside the home region runs both Paxos phases across the WAN",
	},
	{
		Name: "region-proposers-compete", DetectingTest: "TestRegionWritersProgress",
		Description: "proposers in distant regions keep preempting each other",
	},
	{
		Name: "region-returns-unfenced", DetectingTest: "TestRemovedDatacenterStopsWhenPartitionHeals",
		Description: "a region that a recovery removed keeps serving when it returns",
	},
}

var regionEdits = []edit{
	extendExpr("internal/protocol/wan/wan.go", "if !IsDistant(roundTrip)", `|| planted.Is("region-distance-is-overload")`),
	extendExpr("coordinator/home.go", "homeIsRemote := hasHome", `&& !planted.Is("region-has-no-home")`),
	extendExpr("coordinator/home.go", "if !wan.IsDistant(farthest)", `|| planted.Is("region-proposers-compete")`),
	extendExpr("node/fence.go", "!f.WasRemoved(peer)", `&& !planted.Is("region-returns-unfenced")`),
}
