# Tables and queues with the settings that modules commonly have. The second apply changes most of them.

variable "changed" {
  default = false
}

locals {
  key = "arn:aws:kms:us-east-1:123456789012:key/00000000-0000-4000-8000-000000000000"
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = var.changed ? "Deny" : "Allow", Principal = "*", Action = "*", Resource = "*" }]
  })
}

resource "aws_dynamodb_table" "orders" {
  name         = "orders"
  billing_mode = "PAY_PER_REQUEST"
  hash_key     = "customer"
  range_key    = "id"
  table_class  = var.changed ? "STANDARD" : "STANDARD_INFREQUENT_ACCESS"
  tags         = var.changed ? { team = "shop" } : { stage = "test" }

  dynamic "attribute" {
    for_each = ["customer", "id", "day", var.changed ? "city" : "status"]
    content {
      name = attribute.value
      type = "S"
    }
  }
  local_secondary_index {
    name            = "recent"
    range_key       = "day"
    projection_type = "KEYS_ONLY"
  }
  dynamic "global_secondary_index" {
    for_each = ["day", var.changed ? "city" : "status"]
    content {
      name               = global_secondary_index.value
      projection_type    = "INCLUDE"
      non_key_attributes = ["total"]
      key_schema {
        attribute_name = global_secondary_index.value
        key_type       = "HASH"
      }
      on_demand_throughput {
        max_read_request_units  = var.changed ? 20 : 10
        max_write_request_units = 5
      }
    }
  }
  on_demand_throughput {
    max_read_request_units  = 100
    max_write_request_units = var.changed ? -1 : 50
  }
  warm_throughput {
    read_units_per_second  = var.changed ? 14000 : 13000
    write_units_per_second = 5000
  }
  ttl {
    attribute_name = "until"
    enabled        = !var.changed
  }
  point_in_time_recovery {
    enabled                 = true
    recovery_period_in_days = var.changed ? 14 : 7
  }
  server_side_encryption {
    enabled     = true
    kms_key_arn = var.changed ? local.key : null
  }
}

resource "aws_dynamodb_resource_policy" "orders" {
  resource_arn = aws_dynamodb_table.orders.arn
  policy       = local.policy
}

resource "aws_dynamodb_table" "users" {
  name           = "users"
  hash_key       = "id"
  billing_mode   = var.changed ? "PAY_PER_REQUEST" : "PROVISIONED"
  read_capacity  = var.changed ? null : 5
  write_capacity = var.changed ? null : 5

  attribute {
    name = "id"
    type = "N"
  }
  point_in_time_recovery {
    enabled = !var.changed
  }
  server_side_encryption {
    enabled = !var.changed
  }
}

resource "aws_dynamodb_table_item" "ann" {
  table_name = aws_dynamodb_table.users.name
  hash_key   = "id"
  item       = jsonencode({ id = { N = "1" }, name = { S = var.changed ? "Anne" : "Ann" } })
}

data "aws_dynamodb_table" "users" {
  name = aws_dynamodb_table.users.id
}

resource "aws_sqs_queue" "failed" {
  name                    = "failed"
  sqs_managed_sse_enabled = true
}

resource "aws_sqs_queue_policy" "failed" {
  queue_url = aws_sqs_queue.failed.id
  policy    = local.policy
}

resource "aws_sqs_queue_redrive_allow_policy" "failed" {
  queue_url = aws_sqs_queue.failed.id
  redrive_allow_policy = jsonencode({
    redrivePermission = "byQueue"
    sourceQueueArns   = ["arn:aws:sqs:us-east-1:123456789012:jobs"]
  })
}

resource "aws_sqs_queue" "jobs" {
  name                              = "jobs"
  message_retention_seconds         = var.changed ? 3600 : 86400
  kms_master_key_id                 = var.changed ? null : local.key
  kms_data_key_reuse_period_seconds = 600
  policy                            = local.policy
  tags                              = var.changed ? { team = "shop" } : { stage = "test" }
  redrive_policy = jsonencode({
    deadLetterTargetArn = aws_sqs_queue.failed.arn
    maxReceiveCount     = var.changed ? 5 : 3
  })
}

resource "aws_sqs_queue" "events" {
  name                        = "events.fifo"
  fifo_queue                  = true
  content_based_deduplication = !var.changed
  deduplication_scope         = "messageGroup"
  fifo_throughput_limit       = "perMessageGroupId"
  sqs_managed_sse_enabled     = var.changed ? null : true
  kms_master_key_id           = var.changed ? "alias/aws/sqs" : null
}
