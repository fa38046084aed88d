package backup

import "testing"

func TestIdentityFollowsAddress(t *testing.T) {
	for address, want := range map[string]string{"/mnt/a": "id", "": "id", "/mnt/b": ""} {
		if got := (archiveIdentity{"id", "/mnt/a"}).idFor(address); got != want {
			t.Errorf("address %q: got ID %q, want %q", address, got, want)
		}
	}
}

func TestMajorityArchiveID(t *testing.T) {
	for _, test := range []struct {
		ids  []string
		want string
	}{
		{nil, ""},
		{[]string{"a"}, "a"},
		{[]string{"a", "b"}, ""},
		{[]string{"a", ""}, ""}, // the second member may have another archive
		{[]string{"b", "a", "a"}, "a"},
	} {
		if got := majorityID(test.ids); got != test.want {
			t.Errorf("majority(%q) = %q, want %q", test.ids, got, test.want)
		}
	}
}
