module drover

go 1.24
