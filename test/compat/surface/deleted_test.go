package surface

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
)

// These lists hold the names of the previous release that were deleted on purpose. The changelog must give an
// upgrade step for each. Empty the lists when you record the next release.

// renamedSettings maps the key of a setting in settings.txt to its name.
var renamedSettings = map[string]string{"base-interval": "full-backup-interval", "renew": "wipe-and-rejoin"}

// reservedFields lists the lines of surface.txt for peer fields whose numbers are now reserved. The previous
// release never sets them, and needs no upgrade step.
var reservedFields = []string{
	"message starling.v1.CompareRootsReply buckets_hash = 2 optional fixed64 presence=false packed=false",
	"message starling.v1.ComparedRange after = 3 optional bytes presence=false packed=false",
	"message starling.v1.ComparedRange through = 4 optional bytes presence=false packed=false",
}

// deletedAPI maps a line of surface.txt to the line that a program must use instead.
var deletedAPI = map[string]string{
	"client.ConflictLinear": "client.ConflictLinearizable",
	"client.Delete":         "client.PermissionDelete",
	"client.FullAccess":     "client.PermissionAdmin",
	"client.Manage":         "client.PermissionManage",
	"client.Operate":        "client.PermissionOperate",
	"client.Read":           "client.PermissionRead",
	"client.View":           "client.PermissionView",
	"client.Write":          "client.PermissionWrite",

	"client.Right uint8":                              "client.Permission uint8",
	"client.Permission Right":                         "client.Permission uint8",
	"client.Right.MarshalText func() ([]byte, error)": "client.Permission.MarshalText func() ([]byte, error)",
	"client.Right.String func() string":               "client.Permission.String func() string",
	"client.Grant.Right Right":                        "client.Grant.Right Permission",
	"client.ParseRight func(string) (Right, error)":   "client.ParseRight func(string) (Permission, error)",

	"ring.Epoch.ForNarrowClients func() *Epoch": "ring.Epoch.ForClients func() *Epoch",
}

// TestDeletedNamesAreInChangelog checks that one entry of the changelog has each deleted name and its replacement.
func TestDeletedNamesAreInChangelog(t *testing.T) {
	notes := release.ReadNotes(t, root)
	for old, name := range renamedSettings {
		notes.CheckEntry(t, old, name)
		notes.CheckEntry(t, settingVariable(old), settingVariable(name))
	}
	for _, line := range reservedFields {
		words := strings.Fields(line)
		notes.CheckEntry(t, strings.TrimPrefix(words[1], "starling.v1."), words[2])
	}
	for old, line := range deletedAPI {
		notes.CheckEntry(t, append(exportedNamesOnlyIn(old, line), exportedNamesOnlyIn(line, old)...)...)
	}
}

var exportedName = regexp.MustCompile(`\b[A-Z]\w*`)

// exportedNamesOnlyIn returns the exported names of a line of surface.txt that another line lacks.
func exportedNamesOnlyIn(line, other string) []string {
	return slices.DeleteFunc(exportedName.FindAllString(line, -1), func(name string) bool {
		return slices.Contains(exportedName.FindAllString(other, -1), name)
	})
}
