package client

import "testing"

// Error messages describe a legacy Op value, such as "disturb", with the standard term.
func TestErrorUsesOperationLabel(t *testing.T) {
	e := &Error{Op: "disturb", Addr: "n1:7400", Message: "not allowed"}
	if got, want := e.Error(), "inject fault at n1:7400: not allowed"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
