// Goose applies goose's kinds of SQL migrations, or takes the last one back and applies it again.
package main

import (
	"context"
	"database/sql"
	"embed"
	"fmt"
	"log"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"
)

//go:embed *.sql
var migrations embed.FS

func main() {
	ctx := context.Background()
	db := must(sql.Open("pgx", os.Getenv("DATABASE_URL")))
	provider := must(goose.NewProvider(goose.DialectPostgres, db, migrations))
	if os.Args[1] == "tutorial" {
		must(db.Exec("INSERT INTO post (title) VALUES ($1), ($2)", "Hello, World", "Bye"))
		must(provider.Down(ctx))
		fmt.Println("version", must(provider.GetDBVersion(ctx)))
	}
	fmt.Println("applied", len(must(provider.Up(ctx))))
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
