package spelling

import "testing"

func TestNearest(t *testing.T) {
	known := []string{"eu", "eu-west", "dc1", "dc2", "Frankfurt"}
	for name, want := range map[string]string{
		"EU": "eu", "eu/rack1": "eu", "ue": "eu", "ru": "eu", "frank": "Frankfurt", "frnkfort": "Frankfurt",
		"dc3": "", "dc": "", "asia": "",
	} {
		if got := Nearest(name, known); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", name, got, want)
		}
	}
}
