package storage

import (
	"testing"

	"github.com/starling-db/starling/internal/testcluster/memdisk"
)

func TestDataKeyIsAppliedOnFullDisk(t *testing.T) {
	fillDisk := func(d *memdisk.Disk) { d.LeaveFree(0) }
	exhaustQuota := func(d *memdisk.Disk) { d.SetQuota(d.FileBytes()) }
	for name, fill := range map[string]func(*memdisk.Disk){"disk": fillDisk, "quota": exhaustQuota} {
		for _, step := range []string{"conversion", "resumed conversion", "key change"} {
			t.Run(name+"/"+step, func(t *testing.T) {
				disk := memdisk.New(256 << 20)
				fs, keys := disk.Mount(newPlainDirectory(t)), withKeys(testDataKey, nil)
				checkOpensWhole(t, fs) // creates the ballast
				switch step {
				case "resumed conversion":
					stopHalfway(t, fs)
				case "key change":
					checkOpensWhole(t, fs, keys)
					keys = withKeys(otherDataKey, testDataKey)
				}
				fill(disk)
				checkOpensWhole(t, fs, keys)
				checkEncrypted(t, fs)
			})
		}
	}
}
