package doctor

import (
	"strings"
	"testing"
	"time"
)

func TestBackupsWithOutdatedArchiveCheck(t *testing.T) {
	s := healthyState()
	if got := checkBackups(&s); len(got) != 1 || got[0].State != StateOK {
		t.Errorf("current check: %v", got)
	}
	s.archive.Check.Time = s.status.Time.Add(-3 * time.Hour)
	got := checkBackups(&s)
	if len(got) != 2 || got[1].State != StateOK || !strings.Contains(got[1].Message, "last complete check, 3h0m0s ago") {
		t.Errorf("outdated check: %v", got)
	}
}

func TestBackupsWithUnreadableArchive(t *testing.T) {
	s := healthyState()
	s.archive.Check.Error = "not mounted"
	got := checkBackups(&s)
	if len(got) != 1 || got[0].State != StateWarn || !strings.Contains(got[0].Help, "access to the archive") {
		t.Errorf("got %v", got)
	}
}
