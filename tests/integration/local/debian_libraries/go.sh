cp -rL /usr/share/gocode/src/github.com/yuin/goldmark goldmark
find goldmark -name '*_test.go' -delete
go mod edit -replace github.com/yuin/goldmark=./goldmark
