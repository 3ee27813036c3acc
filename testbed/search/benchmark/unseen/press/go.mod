module press

go 1.19
