package planted

var cloneBugs = []Bug{
	{
		Name: "clone-is-admitted", SwarmSeed: 2, Checker: "linear",
		Description: "a copy of a running node serves and votes beside the original",
	},
}

var cloneEdits = []edit{
	insertBefore("internal/transport/processes.go", "var loser process",
		`if planted.Is("clone-is-admitted") { return func() {}, nil }`),
	insertBefore("internal/transport/processes.go", "if other.started.Before(ps.self.started) {",
		`if planted.Is("clone-is-admitted") { return }`),
}
