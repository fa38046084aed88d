package planted

var expiryEdits = []edit{
	insertAfter("causal/merge.go", "func Merge(p Policy, a, b State) State {",
		`if planted.Is("touch-without-value") && a.HasDiscardedValue() { a = a.WithTouches(b.Versions) }`),
	insertAfter("causal/touch.go", "v.Value, v.ValueDiscarded = other.Value, false",
		`if planted.Is("touch-without-value") { v.Value = nil }`),
}
