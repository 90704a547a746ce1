# Draws the charts of the manual.
# shellcheck shell=bash

# Prints an SVG bar chart. Each input line is LABEL;VALUE;..., with one value, or none, for each series. An empty line
# starts a section with its own scale.
#   bar_chart TITLE "SERIES;..."
bar_chart() {
    awk -F ';' -v title="$1" -v names="$2" '
        function bar(x, y, width, series, label) {
            printf "<rect x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"12\" fill=\"%s\"/>", x, y, width, colours[series]
            printf "<text x=\"%d\" y=\"%d\">%s</text>\n", x + width + 5, y + 10, label
        }
        BEGIN { count = split(names, legend); split("#999999;#0072b2;#56b4e9", colours); y = 58; section = 1 }
        NF == 0 { section++; y += 14; next }
        {
            labels[++rows] = $1; sections[rows] = section; top = y
            for (s = 1; s <= count; s++) if ($(s + 1) != "") {
                values[rows, s] = $(s + 1); tops[rows, s] = y; y += 13
                if ($(s + 1) > most[section] + 0) most[section] = $(s + 1)
            }
            middles[rows] = (top + y) / 2; y += 9
        }
        END {
            printf "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"720\" height=\"%d\"", y
            print " font-family=\"sans-serif\" font-size=\"12\"><rect width=\"100%\" height=\"100%\" fill=\"white\"/>"
            printf "<text x=\"10\" y=\"20\" font-weight=\"bold\">%s</text>\n", title
            for (s = 1; s <= count; s++) bar(180 * s - 20, 32, 12, s, legend[s])
            for (r = 1; r <= rows; r++) {
                printf "<text x=\"10\" y=\"%d\">%s</text>\n", middles[r] + 4, labels[r]
                scale = most[sections[r]] ? 500 / most[sections[r]] : 0
                for (s = 1; s <= count; s++) if ((r, s) in values)
                    bar(160, tops[r, s], scale * values[r, s], s, sprintf("%.0f", values[r, s]))
            }
            print "</svg>"
        }'
}
