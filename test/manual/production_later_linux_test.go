package manual

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// TestProductionLater runs the tasks of the page's section "Later" on an encrypted cluster, under load.
func TestProductionLater(t *testing.T) {
	withSite(t, func(s *site) {
		o := newOperator(s)
		o.followEncryptedSteps()
		stop := o.startLoad()
		o.run("cp -rp shop /tmp/old && starling setup /tmp/old --forget db4")
		o.wantFailure("starling setup /tmp/old --finish", 7, "--spares db4=10.0.0.4")
		o.followTask("Change a setting")
		o.run("curl -sS --cacert app/ca.crt --cert shop/admin/admin.crt --key shop/admin/admin.key https://10.0.0.4:7403/debug/node", `"250ms"`)
		o.followTask("Add a name")
		o.run("curl -sS --fail --cacert app/ca.crt --resolve db.example.com:7404:10.0.0.2 https://db.example.com:7404/")

		before := o.processIDs()
		o.followTask("Upgrade")
		for name, id := range o.processIDs() {
			if id == before[name] {
				t.Errorf("the upgrade has not restarted %s", name)
			}
		}

		oldKey := strings.TrimSpace(o.run("cat shop/admin/data.key"))
		o.run("starling setup shop --rotate data-key")
		o.wantFailure("starling setup shop --finish", 9, "db4: its data key is")
		o.run("starling setup shop --rotate data-key", "phase 1 of 2")
		o.followTask("Rotate the data key")
		for _, m := range append(o.nodes(), o.machine) {
			m.run("if sudo grep -rF '" + oldKey + "' /etc/starling /home/op; then exit 1; fi")
		}
		o.followTask("Rotate the archive key")
		o.run("starling backup list s3://backups/shop --key shop/admin/archive-1.key --credentials s3.ini", "shop")
		stop()
		o.followSection("5.")
		o.checkHealthy("db1", "db2", "db3")
		o.checkKeys()
		o.checkTimers("db1")
	})
}

// TestProductionStolenLaptop follows the steps for a stolen laptop under load, which include the rotation of the CA.
// The operator has only a copy of the admin directory.
func TestProductionStolenLaptop(t *testing.T) {
	withSite(t, func(s *site) {
		o := newOperator(s)
		o.followEncryptedSteps()
		o.run(`(umask 077 && starling user token admin >shop/admin/token)
			mv shop /tmp/stolen && mkdir shop && cp -rp /tmp/stolen/admin shop && rm shop/admin/token`)
		const newArchive = "s3://backups/shop3"
		thefts := map[string]string{
			"certificate":  "starling status --cert-dir /tmp/stolen/admin",
			"CA":           "curl -sS --fail --cacert shop/admin/ca.crt --cert /tmp/forged/admin.crt --key /tmp/forged/admin.key https://10.0.0.1:7403/metrics -o /dev/null",
			"node's key":   "curl -sS --cacert shop/admin/ca.crt --pinnedpubkey /tmp/node.pub https://10.0.0.1:7403/healthz",
			"token":        "cp shop/admin/ca.crt /tmp/anybody && starling status --cert-dir /tmp/anybody --token-file /tmp/stolen/admin/token",
			"archive key":  "starling backup list $archive --key /tmp/stolen/admin/archive.key --credentials shop/admin/s3.ini",
			"store access": "starling backup list $archive --key shop/admin/archive.key --credentials /tmp/stolen/admin/s3.ini",
		}
		o.run(`mkdir /tmp/anybody && starling cert client admin --dir /tmp/stolen/admin --out /tmp/forged
			openssl pkey -pubout -in /tmp/stolen/db1/certs/node.key -out /tmp/node.pub`)
		for _, command := range thefts {
			o.run("archive=s3://backups/shop\n" + command)
		}

		stop := o.startLoad()
		s.s3KeyID.Store("second")
		o.run("sed s/dummy/second/ s3.ini >new.ini && chmod 600 new.ini")
		steps := o.task("After a theft")
		o.follow(steps[0])
		o.followTask("Rotate the CA")
		o.follow(steps[1])
		stop()

		for what, command := range thefts {
			if _, exitCode := o.try("archive=" + newArchive + "\n" + command); exitCode == 0 {
				t.Errorf("the stolen %s still works", what)
			}
		}
		o.run("starling backup list "+newArchive+" --key shop/admin/archive.key --credentials new.ini", "shop")
		o.wantFailure("sh /tmp/stolen/admin/update.sh", 1, "out of date")
		o.run("ssh 10.0.0.1 'rm -r starling-setup'")
		o.followSection("5.")
		o.checkHealthy("db1", "db2", "db3")
		o.checkKeys()
		o.checkTimers("db1")
	})
}

// followEncryptedSteps is followSteps with the option --encrypt.
func (o *operator) followEncryptedSteps() {
	o.page = strings.Replace(o.page, "--credentials s3.ini\n", "--credentials s3.ini --encrypt\n", 1)
	o.followSteps()
}

// task returns the steps below the heading in "Later" that starts with a text.
func (o *operator) task(heading string) []step {
	return o.steps(o.find(`(?s)\n### ` + regexp.QuoteMeta(heading) + `(.*?)\n##`))
}

func (o *operator) followTask(heading string) {
	o.t.Helper()
	steps := o.task(heading)
	if len(steps) == 0 {
		o.t.Fatalf("the task %q has no commands", heading)
	}
	for _, s := range steps {
		o.follow(s)
	}
}

func (o *operator) wantFailure(script string, exitCode int, text string) {
	o.t.Helper()
	if output, got := o.try(script); got != exitCode || !strings.Contains(output, text) {
		o.t.Fatalf("the script exited with %d, want %d and %q", got, exitCode, text)
	}
}

// processIDs returns the ID of each machine's node, by the machine's address.
func (o *operator) processIDs() map[string]string {
	ids := map[string]string{}
	for _, m := range o.nodes() {
		ids[m.addr] = m.run("cat /var/lib/starling.service.pid")
	}
	return ids
}

// startLoad writes and reads as the user app, until the test calls stop. Every call must succeed.
func (o *operator) startLoad() (stop func()) {
	security, err := client.LoadTLS(o.path("/home/op/app"))
	o.site.check(err)
	c, err := client.Open(o.t.Context(), []string{"10.0.0.1:7400", "10.0.0.2:7400", "10.0.0.3:7400"}, client.WithTLS(security))
	o.site.check(err)
	stopped, cancel := context.WithCancel(o.t.Context())
	var group sync.WaitGroup
	for worker := range 2 {
		group.Go(func() {
			n := 0
			for ; stopped.Err() == nil; n++ {
				if err := writeAndRead(c, fmt.Sprint("load-", worker, "-", n%16), fmt.Sprint(n)); err != nil {
					o.t.Errorf("%s: %v", time.Now().Format(time.TimeOnly), err)
				}
				time.Sleep(50 * time.Millisecond)
			}
			o.t.Logf("a client wrote and read %d times", n)
		})
	}
	stop = sync.OnceFunc(func() {
		cancel()
		group.Wait()
		o.site.check(c.Close())
	})
	o.t.Cleanup(stop)
	return stop
}

func writeAndRead(c *client.Client, name, value string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	key := client.Key{Partition: []byte(name)}
	if _, err := c.Set(ctx, "profiles", key, []byte(value)); err != nil {
		return err
	}
	result, err := c.Get(ctx, "profiles", key)
	if err != nil {
		return err
	}
	if got, err := result.Value(); err != nil || string(got) != value {
		return fmt.Errorf("%s is %q (%v), want %s", name, got, err, value)
	}
	return nil
}
