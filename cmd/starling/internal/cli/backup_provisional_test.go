package cli

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestCommandsReportProvisionalBackup(t *testing.T) {
	withBackedUpCluster(t, func(t *testing.T, c backedUpCluster) {
		c.cluster.Nodes[2].Stop()
		time.Sleep(20 * time.Second)
		c.mustRun(t, "set", "late", "3")
		time.Sleep(10 * time.Second)
		c.forEachArchivePath(t, "log/*/*/*", os.Remove)
		c.wantLine(t, "backup now", 0, "It is provisional", "provisional for")
		time.Sleep(2 * time.Second)
		at := time.Now().UTC().Format(time.RFC3339)
		c.mustRun(t, "set", "early", "bad")
		time.Sleep(10 * time.Second)

		const caveat = "acknowledged below"
		offline := " --archive " + c.archiveDir + " --key " + c.keyFile
		for _, line := range []string{
			"backup status", "restore default --to copy --at " + at, "get early --at " + at, "history early --from " + at,
			"export default --at " + at + offline, "undo default --apply --to 5s --from " + at, "drill restore default",
		} {
			c.wantLine(t, line, 0, caveat)
		}
		for _, line := range []string{"doctor", "backup verify " + c.archiveDir + " --key " + c.keyFile} {
			if r := c.run(t, strings.Fields(line)...); !strings.Contains(r.out+r.stderr, caveat) {
				t.Errorf("%s does not warn:\n%s%s", line, r.out, r.stderr)
			}
		}
		c.wantOutput(t, "get early", "1", "bad")
	})
}

func TestTableRestoreReportsProvisionalBackup(t *testing.T) {
	s := scenario{dir: t.TempDir()}
	useArchive := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		l := &lifecycle{T: t, useArchive: useArchive}
		l.startCluster("first", 3)
		l.callTable("CreateTable", "table", `,"BillingMode":"PAY_PER_REQUEST",
			"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"N"}],"KeySchema":[{"AttributeName":"k","KeyType":"HASH"}]`, "")
		l.cli.cluster.Nodes[1].Stop()
		time.Sleep(20 * time.Second)
		l.command("backup", "enable")
		l.command("backup", "now")
		time.Sleep(10 * time.Second)
		l.callDynamoDB("RestoreTableToPointInTime",
			`{"SourceTableName":"table","TargetTableName":"restored","UseLatestRestorableTime":true}`, "provisional full backup")
	})
}
