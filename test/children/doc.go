// Package children tests private networks that commit together with a shared one, as real processes.
package children
