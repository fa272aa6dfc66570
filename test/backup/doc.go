// Package backup tests backups and restores with real processes.
package backup
