# The part of Grafana's dashboard schema (version 39) that our dashboards use, written by hand. tests/monitoring.rs refuses all other
# fields. Look a new one up in github.com/grafana/grafana-foundation-sdk before you add it.
#
# `name?` is optional. `*` is any name. A list has the forms that its items may take. `a|b` are the allowed types or words.
uid: <string>
title: <string>
description: <string>
tags: [<string>]
schemaVersion: <number>
version: <number>
editable: <bool>
refresh: <string>
time: {from: <string>, to: <string>}
annotations: {list: []}
links: [{type: link, title: <string>, url: <string>}]
templating:
  list:
    - {type: datasource, name: <string>, label: <string>, query: prometheus}
    - type: query
      name: <string>
      label: <string>
      datasource: &source {type: prometheus, uid: "${datasource}"}
      refresh: <number>
      sort: <number>
      query: {query: <string>, refId: <string>}
      definition: <string>
panels:
  - id: <number>
    type: stat|state-timeline|table|timeseries
    title: <string>
    description: <string>
    datasource: *source
    gridPos: {x: <number>, y: <number>, w: <number>, h: <number>}
    targets:
      - refId: <string>
        datasource: *source
        expr: <string>
        legendFormat: <string>
        instant?: <bool>
        range?: <bool>
        format?: time_series|table|heatmap
    fieldConfig:
      defaults:
        unit?: <string>
        min?: <number>
        custom?: {fillOpacity: <number>, stacking: {mode: none|normal|percent}}
        thresholds?: {mode: absolute|percentage, steps: [{color: <string>, value: <number>|<null>}]}
        mappings?: [{type: value, options: {"*": {text: <string>, color: <string>}}}]
      overrides:
        - matcher: {id: byName, options: <string>}
          properties: [{id: links, value: [{title: <string>, url: <string>}]}]
    options:
      reduceOptions?: {calcs: [lastNotNull]}
      colorMode?: value|background|background_solid|none
      graphMode?: none|line|area
      showValue?: auto|never|always
      tooltip?: {mode: single|multi|none}
      legend?:
        showLegend?: <bool>
        displayMode?: list|table|hidden
        placement?: bottom|right
    transformations?: [{id: organize, options: {excludeByName: {"*": <bool>}}}]
