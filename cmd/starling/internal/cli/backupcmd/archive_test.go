package backupcmd

import "testing"

func TestDaysDurationFlag(t *testing.T) {
	for text, want := range map[string]string{"7d": "7d", "36h": "36h0m0s", "48h": "2d", "0": "0s", "90m": "1h30m0s"} {
		var d daysDuration
		if err := d.Set(text); err != nil || d.String() != want {
			t.Errorf("%s is %s, %v", text, &d, err)
		}
	}
}
