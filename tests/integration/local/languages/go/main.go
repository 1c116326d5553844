package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"syscall"
	"time"

	"example.com/act/money"
)

func main() {
	body, _ := io.ReadAll(os.Stdin)
	switch os.Getenv("FUNKER_CALL_CONTENT_TYPE") {
	case "application/octet-stream":
		os.Stdout.Write(body)
		return
	case "text/csv":
		fmt.Printf("%d bytes of CSV", len(body))
		return
	}
	var given struct {
		Do string
		X  int
	}
	json.Unmarshal(body, &given)
	switch given.Do {
	case "add":
		fmt.Printf(`{"sum": %d}`, given.X+1)
	case "call":
		url := fmt.Sprintf("%s/function/double?x=%d", os.Getenv("FUNKER_URL"), given.X)
		request, _ := http.NewRequest("GET", url, nil)
		request.Header.Set("Authorization", "Bearer "+os.Getenv("FUNKER_TOKEN"))
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			panic(err)
		}
		io.Copy(os.Stdout, response.Body)
	case "library":
		fmt.Print(money.Total(given.X))
	case "fail":
		panic("no such price")
	case "sleep":
		time.Sleep(time.Minute)
	case "crash":
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	default:
		fmt.Fprintln(os.Stderr, "a word to the log")
	}
}
