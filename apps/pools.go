package apps

// A Pool is a bounded part of an application's state beside its quota, such as the producers of topics.
type Pool struct {
	Param string // the application's parameter that sets Limit, such as "max_sessions"
	// Used and Limit have the parameter's unit.
	Used, Limit int64
}

// A Pooled application has pools. The node shows them in its metrics, and warns before one is full.
type Pooled interface {
	// Pools returns the pools at Applied, with their limits under a quota in bytes, a version of the rules and
	// the application's parameters. The dispatcher calls it after each batch, on the goroutine of Apply, so it must be quick.
	Pools(quota int64, rules uint32, params map[string]string) []Pool
}
