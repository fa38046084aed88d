//go:build starling_invariants

package invariants

// Enabled reports whether this build checks invariants.
const Enabled = true
