package client

import "testing"

// Both names of the linearizable policy parse to the same value, which prints as "linear".
func TestConflictLinearizable(t *testing.T) {
	for _, name := range []string{"linearizable", "Linearizable", "linear"} {
		got, err := ParseConflict(name)
		if err != nil || got != ConflictLinearizable || got.String() != "linear" {
			t.Errorf("ParseConflict(%q) = %v, %v; want linear", name, got, err)
		}
	}
}

// ParseRight maps each command-line permission name to its Permission constant.
func TestPermissionNames(t *testing.T) {
	for name, want := range map[string]Permission{
		"read": PermissionRead, "write": PermissionWrite, "delete": PermissionDelete, "manage": PermissionManage,
		"view": PermissionView, "operate": PermissionOperate, "admin": PermissionAdmin,
	} {
		if got, err := ParseRight(name); err != nil || got != want {
			t.Errorf("ParseRight(%q) = %v, %v; want %v", name, got, err, want)
		}
	}
}
