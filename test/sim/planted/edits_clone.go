package planted

var cloneEdits = []edit{
	insertBefore("internal/transport/processes.go", "var loser process",
		`if planted.Is("clone-is-admitted") { return func() {}, nil }`),
	insertBefore("internal/transport/processes.go", "if other.started.Before(ps.self.started) {",
		`if planted.Is("clone-is-admitted") { return }`),
}
