// Gorm runs GORM's AutoMigrate, which compares the models with the catalogue, or its quick start.
package main

import (
	"fmt"
	"log"
	"os"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
)

type Product struct {
	gorm.Model
	Code    string `gorm:"size:20;uniqueIndex"`
	Price   uint   `gorm:"default:1"`
	Reviews []Review
}

type Review struct {
	ID        uint
	ProductID uint
	Stars     int `gorm:"check:stars BETWEEN 1 AND 5"`
}

func main() {
	// The default logger prints slow queries to the output that the test compares.
	db, err := gorm.Open(postgres.Open(os.Getenv("DATABASE_URL")), &gorm.Config{Logger: logger.Discard})
	check(err)
	map[string]func(*gorm.DB){"migrate": migrate, "tutorial": tutorial}[os.Args[1]](db)
}

func migrate(db *gorm.DB) {
	tables, err := db.Migrator().GetTables()
	check(err)
	check(db.AutoMigrate(&Product{}, &Review{}))
	fmt.Println("found", len(tables))
}

func tutorial(db *gorm.DB) {
	check(db.Create([]Product{{Code: "D42", Price: 100, Reviews: []Review{{Stars: 4}, {Stars: 5}}}, {Code: "F42"}}).Error)
	var product Product
	check(db.First(&product, "code = ?", "D42").Error)
	check(db.Model(&product).Update("Price", 200).Error)
	check(db.Delete(&Product{}, "code = ?", "F42").Error)
	var all []Product
	check(db.Preload("Reviews").Find(&all).Error)
	for _, p := range all {
		fmt.Println(p.Code, p.Price, len(p.Reviews))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
