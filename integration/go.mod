module github.com/holdfast-go/holdfast/integration

go 1.26.0

require (
	github.com/go-sql-driver/mysql v1.11.0
	github.com/holdfast-go/holdfast v0.0.0
	github.com/holdfast-go/holdfast/store/mysqllock v0.0.0
	github.com/holdfast-go/holdfast/store/pglock v0.0.0
	github.com/holdfast-go/holdfast/store/redislock v0.0.0
	github.com/jackc/pgx/v5 v5.13.0
	github.com/redis/go-redis/v9 v9.24.1
)

require github.com/danielgtaylor/huma/v2 v2.40.0 // indirect

require (
	filippo.io/edwards25519 v1.2.0 // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/chromedp/cdproto v0.161.4
	github.com/chromedp/chromedp v0.24.8
	github.com/go-json-experiment/json v0.0.0-20260213210345-44df1a37e875 // indirect
	github.com/holdfast-go/holdfast/server v0.0.0
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.3 // indirect
	github.com/redis/rueidis v1.0.80 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/sys v0.50.0 // indirect
	golang.org/x/text v0.44.0 // indirect
)

replace (
	github.com/holdfast-go/holdfast => ../
	github.com/holdfast-go/holdfast/store/mysqllock => ../store/mysqllock
	github.com/holdfast-go/holdfast/store/pglock => ../store/pglock
	github.com/holdfast-go/holdfast/store/redislock => ../store/redislock
)

replace github.com/holdfast-go/holdfast/server => ../server
