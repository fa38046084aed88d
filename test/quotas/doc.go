// Package quotas tests what quotas charge and delay, across all APIs.
package quotas
