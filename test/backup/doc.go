// Package backup tests backups and restores with real processes, and runs the commands of docs/backup.md.
package backup
